"""test_reference.py KLUIS: checks that the command reference and kluis(1) lose no option of `--help`.

Both pages print shared descriptions once. This test looks each option up by the rule that the pages give to their
readers, and compares its spellings, its description and whether it is required with the help of the command.
"""
import re
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

TOP = Path(__file__).resolve().parents[3]
NO_DEFAULT_VAULT = "The default vault does not apply."
SHARED, EVERY = "shared options", "options of every command"
ROFF = {r"\-": "-", r"\(aq": "'", r"\(ga": "`", r"\(dq": '"', r"\(ti": "~", r"\(ha": "^", r"\&": "", r"\e": "\\"}


@dataclass
class Section:
    """The entry of a command, or a list of shared options."""
    described: dict[str, str] = field(default_factory=dict)
    required: list[str] = field(default_factory=list)
    optional: list[str] = field(default_factory=list)
    links: dict[str, str] = field(default_factory=dict)
    default_vault: bool = True


def described(head: str, text: str) -> dict[str, str]:
    """Maps the name of an option to its spellings, its placeholder and its text, in the form of `--help`."""
    words = [word.removesuffix(",") for word in head.split() if word != ","]
    spellings = ", ".join(word for word in words if word.startswith("-"))
    return {words[0]: " ".join([spellings, *(word for word in words if not word.startswith("-")), *text.split()])}


def options_in_help(text: str, heading: str) -> dict[str, str]:
    block = text.partition(f"\n{heading}:\n")[2].partition("\n\n")[0]
    items = [item.split() for item in re.split(r"^  (?=--)", block, flags=re.M)[1:]]
    return {words[0].removesuffix(","): " ".join(words) for words in items}


def commands(kluis: str, words: tuple[str, ...] = ()):
    """Yields the name and the help of each command below a group."""
    text = subprocess.run([kluis, *words, "--help"], check=True, capture_output=True, text=True).stdout
    lists = re.findall(r"^(?:Groups|Commands):\n(.*?)\n\n", text, re.M | re.S)
    if not lists:
        yield " ".join(words), text
    for name in re.findall(r"^  ([a-z-]+) ", "\n".join(lists), re.M):
        yield from commands(kluis, (*words, name))


def read_markdown(page: str) -> dict[str, Section]:
    sections = {}
    for title, body in re.findall(r"^##+ (?:kluis )?([^\n]*)\n(.*?)(?=^##|\Z)", page, re.M | re.S):
        section = sections[title.lower()] = Section(default_vault=NO_DEFAULT_VAULT not in body)
        for head, text in re.findall(r"^- (`--.*?`):(.*(?:\n+  .*)*)", body, re.M):
            section.described |= described(head.replace("`", ""), re.sub(r"\\(.)|`", r"\1", text))
        for kind, names in re.findall(r"^(Required|Optional):(.*?)\.$", body, re.M | re.S):
            getattr(section, kind.lower()).extend(re.findall(r"`(--.*?)`", names))
            section.links |= re.findall(r"\[`(--[^`]*)`\]\(#(.*?)\)", names)
    return sections


def read_manual(page: str) -> dict[str, Section]:
    sections = {}
    generated = page.partition("BEGIN GENERATED")[2].partition("END GENERATED")[0]
    for part in re.split(r"^(?=\.Sh |\.It Cm )", generated, flags=re.M)[1:]:
        line, _, body = part.partition("\n")
        title = re.match(r"\.(?:Sh|It Cm) (.*?)( Fl .*| No .*|(?<!OTHER) COMMANDS)?$", line)[1].lower()
        section = sections[title] = Section(default_vault=NO_DEFAULT_VAULT not in body)
        section.required = ["-" + name for name in re.findall(r" Fl (\S+)", line)]
        section.optional = ["-" + name for name in re.findall(r"^\.Fl (\S+)", body, re.M)]
        for head, text in re.findall(r"^\.It (Fl .*?)\n(.*?)(?=^\.It|^\.El)", body, re.M | re.S):
            text = re.sub("|".join(map(re.escape, ROFF)), lambda escape: ROFF[escape[0]], text.replace(".Pp\n", ""))
            section.described |= described(head.replace("Fl ", "-").replace(" Ar ", " "), text)
    return sections


def required_note(entry: Section, option: str) -> str:
    """Returns the note of `--help` that follows from the entry and the rules at the start of the page."""
    if option not in entry.required:
        return ""
    by_id = "--id" in entry.optional and option in ("--vault-name", "--name", "--version")
    by_default = option == "--vault-name" and entry.default_vault
    return f" (required{', or --id' * by_id}{', or a default vault' * by_default})"


def agrees(in_help: str, on_page: str) -> bool:
    """Compares two descriptions. The help omits the second long name of an option."""
    return in_help in (on_page, re.sub(r"^(--[a-z-]+), --[a-z-]+", r"\1", on_page))


def problems(sections: dict[str, Section], helps: dict[str, str]):
    for command, text in helps.items():
        entry = sections.get(command, Section())
        group = command.split()[0] if " " in command else "other commands"
        anchors = {command: None, group: f"kluis-{group}" if " " in command else "other-commands",
                   SHARED: "shared-options"}
        expected, found = options_in_help(text, "Options"), {}
        for option in entry.required + entry.optional:
            place = next((place for place in anchors if option in sections[place].described), command)
            found[option] = sections[place].described.get(option, "") + required_note(entry, option)
            if entry.links and entry.links.get(option) != anchors[place]:
                yield f"{command}: {option} does not link to its description"
        for option in sorted(expected.keys() | found.keys()):
            if option not in expected or not agrees(expected[option], found.get(option, "")):
                yield f"{command}: the help has {expected.get(option)!r}, but the page has {found.get(option)!r}"
        if command not in sections:
            yield f"{command}: the entry is missing"
        if sections[EVERY].described != options_in_help(text, EVERY.capitalize()):
            yield f"{command}: the {EVERY} differ"


def main() -> int:
    helps = dict(commands(sys.argv[1]))
    assert "certificate issuer admin add" in helps and "exec" in helps, "the lists of commands were not understood"
    # Each canary loses an option, a shared description, a requirement or an exception.
    pages = [("client/docs/command-reference.md", read_markdown,
              [("`--retention-days`,", ""), ("- `--max-age ", "- `--age "), ("\nRequired:", "\nOptional:")]),
             ("deploy/man/kluis.1", read_manual,
              [(".Fl -retention-days ,\n", ""), (".It Fl -max-age ", ".It Fl -age "), (" Fl -name Ar NAME No", " No")])]
    failed = False
    for path, read, canaries in pages:
        page = (TOP / path).read_text()
        for problem in problems(read(page), helps):
            print(f"{path}: {problem}")
            failed = True
        for old, new in [*canaries, (NO_DEFAULT_VAULT, "")]:
            assert any(problems(read(page.replace(old, new, 1)), helps)), f"{path}: the loss of {old!r} was not noticed"
    print(f"compared {len(helps)} commands")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
