# Checks the tables under "Promises" (server/docs/guarantees.md) and "Threat model" (server/docs/security.md);
# pass both pages in one run. Every row must end with links to the tests that try to break it. A link
# leads to a file under tests/ that a CMakeLists.txt or tests/runner/suites.py names. If the file
# has TEST(suite, name) cases, the link's text is one of them, written as `suite.name`.
function report(what) { print FILENAME ":" FNR ": " what; found = 1 }

# Returns 1 if a line of the file holds the text, 0 if none does, and -1 if there is no such file.
function holds(file, text,    line, code, result) {
    result = 0
    while ((code = (getline line < file)) > 0) if (index(line, text) > 0) result = 1
    close(file)
    return code < 0 ? -1 : result
}

function is_run(file,    dir, base, stem) {
    dir = base = file
    sub(/.*\//, "", base)
    stem = base
    if (sub(/\.(sh|py)$/, "", stem)) sub(/^test_/, "", stem) # CMake names scripts by their subject alone
    while (sub(/\/[^\/]*$/, "", dir)) if (holds(dir "/CMakeLists.txt", stem) > 0) return 1
    return holds("tests/runner/suites.py", file) > 0
}

function check_link(name, file,    has_cases, parts) {
    if (!sub(/^\.\.\/\.\.\/tests\//, "tests/", file)) return report(file " is not under tests/")
    has_cases = holds(file, "TEST(")
    if (has_cases < 0) return report(file " does not exist")
    if (!is_run(file)) return report(file " is not run by any suite")
    if (!has_cases) return
    split(name, parts, ".")
    if (!holds(file, "TEST(" parts[1] ", " parts[2] ")")) report(file " has no test " name)
}

FNR == 1 { section = "" }
/^#/ { section = $0; row = 0 }
section != "## Promises" && section != "## Threat model" { next }
!/^\|/ { row = 0; next }
++row > 2 { # after the head and its rule
    rows[section]++
    cell = $0
    sub(/\|[ \t]*$/, "", cell)
    sub(/.*\|/, "", cell)
    for (links = 0; match(cell, /\[`[^`]*`\]\([^)]*\)/); links++) {
        split(substr(cell, RSTART + 2, RLENGTH - 3), link, /`\]\(/)
        cell = substr(cell, RSTART + RLENGTH)
        check_link(link[1], link[2])
    }
    if (links == 0) report("the last column names no test")
}
END {
    if (!rows["## Promises"]) report("there is no table under Promises")
    if (!rows["## Threat model"]) report("there is no table under Threat model")
    exit found
}
