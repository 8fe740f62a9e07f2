# Finds a struct, union or enum tag with two definitions in one program. A function for one of them
# would accept a pointer to the other without a warning.
# server/ and client/ are in different programs, and the other folders are in both. Tests may define
# a tag again for a fake. A tag without the project's prefix in a .c file is private to that file.
function define(program, tag) {
    if ((program, tag) in first) {
        print FILENAME ":" FNR ": " tag " is also defined at " first[program, tag]
        found = 1
    } else first[program, tag] = FILENAME ":" FNR
}
FNR == 1 { strip_reset() }
FILENAME ~ /^tests\// { next }
{
    line = strip($0)
    if (!match(line, /(struct|union|enum) [A-Za-z0-9_]+ [{]/)) next
    tag = substr(line, RSTART, RLENGTH - 2)
    if (FILENAME !~ /\.h$/ && tag !~ / (kl|kluis)_/) next
    if (FILENAME !~ /^client\//) define("server", tag)
    if (FILENAME !~ /^server\//) define("client", tag)
}
END { exit found }
