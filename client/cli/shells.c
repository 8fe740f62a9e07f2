/*
 * Implements `kluis completion`, which prints the shell scripts that call complete.c. The scripts
 * never expand or evaluate the candidates that they receive.
 */
#include "client/cli/cli.h"
#include "client/cli/commands.h"

/* clang-format off */
static const char bash[] =
    "# bash completion for kluis: made by `kluis completion bash`\n"
    "# shellcheck shell=bash\n"
    "_kluis() {\n"
    "    local words=() word last='' i\n"
    "    # bash cuts --name=db and host:port into three words\n"
    "    for ((i = 0; i <= COMP_CWORD; i++)); do\n"
    "        word=${COMP_WORDS[i]}\n"
    "        [[ $i == \"$COMP_CWORD\" && $word != [=:] ]] && word=${2-$word}\n"
    "        if [[ $i != 0 && ($word == [=:] || ($last == [=:] && $word != -*)) ]]; then\n"
    "            words[-1]+=$word\n"
    "        else\n"
    "            words+=(\"$word\")\n"
    "        fi\n"
    "        last=$word\n"
    "    done\n"
    "    COMPREPLY=()\n"
    "    while IFS=$'\\t' read -r word _; do\n"
    "        case $word in\n"
    "        :files) compopt -o default ;;\n"
    "        :programs)\n"
    "            compopt -o filenames\n"
    "            mapfile -t COMPREPLY < <(compgen -c -- \"$last\")\n"
    "            ;;\n"
    "        *)\n"
    "            [[ $COMP_WORDBREAKS == *=* ]] && word=${word#--*=}\n"
    "            COMPREPLY+=(\"$word\")\n"
    "            ;;\n"
    "        esac\n"
    "    done < <(printf '%s\\0' \"${words[@]}\" |\n"
    "        \"$(type -P -- \"${words[0]}\" || echo kluis)\" __complete 2>/dev/null)\n"
    "}\n"
    "complete -F _kluis kluis\n";

static const char zsh[] =
    "#compdef kluis\n"
    "# zsh completion for kluis: made by `kluis completion zsh`\n"
    "_kluis() {\n"
    "    local program=$(whence -p -- ${(Q)words[1]}) tab=$'\\t'\n"
    "    local -a found\n"
    "    found=(${(f)\"$(printf '%s\\0' \"${(@Q)words[1,CURRENT-1]}\" \"$PREFIX\" |\n"
    "        ${program:-kluis} __complete 2>/dev/null)\"})\n"
    "    case $found[1] in\n"
    "    :files)\n"
    "        compset -P 1 '--*='\n"
    "        _files\n"
    "        ;;\n"
    "    :programs) _command_names -e ;;\n"
    "    *)\n"
    "        found=(\"${(@)found/$tab/:}\")\n"
    "        _describe kluis found\n"
    "        ;;\n"
    "    esac\n"
    "}\n"
    "if [[ $zsh_eval_context[-1] == loadautofunc ]]; then\n"
    "    _kluis \"$@\"\n"
    "else\n"
    "    compdef _kluis kluis\n"
    "fi\n";

static const char fish[] =
    "# fish completion for kluis: made by `kluis completion fish`\n"
    "function __kluis_complete\n"
    "    set -l words (commandline -opc)\n"
    "    set -l begun (commandline -ct)\n"
    "    set -l program (command -s -- $words[1]; or command -s kluis); or return\n"
    "    set -l found (printf '%s\\0' $words \"$begun\" | $program __complete 2>/dev/null)\n"
    "    switch \"$found[1]\"\n"
    "        case :files\n"
    "            # of a command that it does not know, fish completes files\n"
    "            complete -C \"__kluis_files $begun\"\n"
    "        case :programs\n"
    "            complete -C \"$begun\"\n"
    "        case '*'\n"
    "            string join \\n -- $found\n"
    "    end\n"
    "end\n"
    "complete -c kluis -f -a '(__kluis_complete)'\n";
/* clang-format on */

int kl_cli_completion(struct kl_cli *cli)
{
    const char *shell = cli->args.files_n == 0 ? "bash" : cli->args.files[0];
    const char *script = strcmp(shell, "zsh") == 0 ? zsh : strcmp(shell, "fish") == 0 ? fish : bash;

    (void)fputs(script, cli->world->out);
    return KL_CLI_OK;
}
