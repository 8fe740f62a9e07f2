#!/usr/bin/env bash
# Tests the features that need a terminal: Tab completion in bash, zsh and fish, the value prompt, and colours.
set -euo pipefail
. "$(dirname "$0")/node.sh"
export SHELL=/bin/sh TERM=vt100
unset NO_COLOR ZDOTDIR XDG_CONFIG_HOME XDG_DATA_HOME XDG_CACHE_HOME

kluis vault create --name team -o none
kluis secret import --vault-name team -f - -o none <<<$'database=1\ndaily=2'
kluis secret delete --vault-name team -n daily -o none
touch app.env
mkfifo keys
mkdir functions
kluis completion zsh >functions/_kluis

await() {
    for _ in $(seq 3000); do
        if "$@"; then return; fi
        sleep 0.02
    done
    fail "never $*: $(cat -v screen)"
}
# open COMMAND: runs the command on a terminal. Writing to descriptor 3 types on it.
open() {
    : >screen
    script -qfec "$1" /dev/null <keys >screen &
    terminal=$! pid="${pid%% *} $!"
    exec 3>keys
}
close() { # EXIT
    local code=0
    wait $terminal || code=$?
    pid=${pid%% *}
    exec 3>&-
    [ $code = "$1" ] || fail "exit status $code: $(cat -v screen)"
}

# Each case is the typed text and the expected completion of its last word.
at="--timeout 60 --endpoint $KLUIS_ENDPOINT"
cases=(
    'certificate pen' pending
    'secret import --dr' --dry-run
    'vault list -o ya' yaml
    'secret import --file app.' app.env
    "vault show $at -n t" team
    "secret show $at --vault-name=te" --vault-name=team
    "secret show $at --vault-name 'team' --name da" database
    "secret recover $at --vault-name=team -n da" daily
    'exec -- sha256s' sha256sum
)
# tabs SHELL SETUP: tests completion. A shell function records the last word, but completion must still call the program.
tabs() {
    open "$1"
    echo "$2; n=0; PS1='ready\$n>'; kluis() { printf '%s\n' \"\${@: -1}\" >last; n=\$((n + 2)); }" >&3
    await grep -q 'ready0>' screen
    for ((i = 0; i < ${#cases[@]}; i += 2)); do
        printf 'kluis %s\t\n' "${cases[i]}" >&3
        await grep -q "ready$((i + 2))>" screen
        [ "$(<last)" = "${cases[i + 1]}" ] || fail "$1: ${cases[i]}: $(cat -v last screen)"
    done
    echo exit >&3
    close 0
}
tabs 'bash --norc' 'source <(kluis completion bash)'
tabs 'zsh -f' 'setopt promptsubst; fpath=(~/functions $fpath); autoload compinit; compinit -uD'
kluis completion fish >kluis.fish
for ((i = 0; i < ${#cases[@]}; i += 2)); do
    is "${cases[i + 1]}" fish -N -c 'source kluis.fish; complete -C "kluis $argv[1]" | cut -f1 | uniq' "${cases[i]}"
done

# A value is prompted for twice and never echoed. Pasting several lines is refused.
answer() { # EXIT FIRST [SECOND]
    open 'kluis secret set --vault-name team -n typed -o jsonc'
    await grep -q 'Value: ' screen
    printf '%s' "$2" >typed && cat typed >&3 # one write, like a paste
    if [ $# = 3 ]; then
        await grep -q 'again: ' screen
        echo "$3" >&3
    fi
    close "$1"
    if grep hunter screen; then fail 'it was shown'; fi
}
answer 0 $'hunter 2\n' 'hunter 2'
grep -qF $'\033[36m"name"\033[0m: \033[32m"typed"\033[0m' screen
answer 7 $'hunter3\n' hunter4
answer 7 $'hunter5\nhunter6'
is '"hunter 2"' kluis secret show --vault-name team -n typed --query value -o jsonc

# No format or message lets control characters, direction marks or invalid UTF-8 reach a terminal.
marks=$'\xc2\x9b\xe2\x80\xae\xe2\x81\xa6\xe2\x80\x8f\xd8\x9c'
export odd=$'begin\033]0;\a\r\177'${marks}$'\xc3\xa9nd'
harmless() { # EXIT EXPECTED COMMAND
    open "LC_ALL=C.UTF-8 kluis $3"
    close "$1"
    grep -qF -- "$2" screen || fail "$3: $(cat -v screen)"
    if LC_ALL=C sed 's/\r$//; s/\x1b\[[0-9]*m//g; s/\xc3\xa9//g' screen | LC_ALL=C grep -aP '[^\t -~]' >found; then
        fail "$3: $(cat -v found)"
    fi
}
kluis secret set --vault-name team -n odd --value "$odd" -o none
kluis group create --name "ops${marks#$'\xc2\x9b'}" -o none
await sh -c 'kluis audit search --operation PrincipalGroupsCreate 2>&1 | grep -q PrincipalGroupsCreate'
for format in json jsonc yaml table tsv; do
    harmless 0 '\u202e' "audit search --operation PrincipalGroupsCreate --query '[]' -o $format"
    for query in value '[value]' '{v:value}'; do
        harmless 0 $'\\u061c\xc3\xa9nd' "secret show --vault-name team -n odd --query '$query' -o $format"
    done
done
harmless 2 'begin\u001b' '"$odd"'
printf 'a\x9b\xe2\x80\033\xe2' | kluis secret set --vault-name team -n binary -f - -o none
harmless 0 'a\x9b\xe2\x80\u001b\xe2' 'secret download --vault-name team -n binary -f /dev/stdout'
is "$odd" kluis secret show --vault-name team -n odd --query value
