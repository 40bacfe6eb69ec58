#!/usr/bin/env python3
"""select_changed.py DATABASE DIRECTORY < CHANGED_FILES

Writes a compilation database to DIRECTORY that omits the unchanged tests. For each changed header that no remaining
source includes, it keeps one test that does. Run it in the root of the checkout.
"""
import functools
import json
import re
import shlex
import sys
from pathlib import Path

ROOT = Path.cwd().resolve()


@functools.cache
def direct_includes(file: Path, search_path: tuple[Path, ...]) -> list[Path]:
    """Returns the files of this checkout that a file includes."""
    found = []
    for name in re.findall(r'^\s*#\s*include\s*["<](.+?)[">]', file.read_text(), re.MULTILINE):
        candidates = (directory / name for directory in (file.parent, *search_path))
        path = next((path.resolve() for path in candidates if path.is_file()), None)
        if path and path.is_relative_to(ROOT):
            found.append(path)
    return found


class Unit:
    """An entry of the database. A unity source stands for the sources that it includes."""

    def __init__(self, entry: dict[str, str]) -> None:
        self.entry = entry
        self.file = Path(entry["file"]).resolve()
        self.search_path = tuple(Path(word[2:]) for word in shlex.split(entry["command"]) if word.startswith("-I"))
        self.is_unity = self.file.parent.name == "Unity"
        self.sources = direct_includes(self.file, ()) if self.is_unity else [self.file]

    def files_read_by(self, source: Path) -> set[Path]:
        files, pending = set(), [source]
        while pending:
            if (file := pending.pop()) not in files:
                files.add(file)
                pending += direct_includes(file, self.search_path)
        return files

    def entry_for(self, sources: list[Path], unity_file: Path) -> dict[str, str]:
        if not self.is_unity:
            return self.entry
        unity_file.write_text("".join(f'#include "{source}"\n' for source in sources))
        words = [str(unity_file) if word == self.entry["file"] else word for word in shlex.split(self.entry["command"])]
        return {**self.entry, "file": str(unity_file), "command": shlex.join(words)}


def select(files_read: dict[Path, set[Path]], changed: set[Path]) -> set[Path]:
    selected = {source for source in files_read if source in changed or not source.is_relative_to(ROOT / "tests")}
    unread = changed.difference(*(files_read[source] for source in selected))
    for source in sorted(files_read, key=lambda source: (source.stat().st_size, source)):
        if unread & files_read[source]:
            selected.add(source)
            unread -= files_read[source]
    return selected


def main(database: Path, directory: Path) -> None:
    changed = {ROOT / line for line in sys.stdin.read().splitlines()}
    units = [Unit(entry) for entry in json.loads(database.read_text())]
    # run.sh does not lint the generated files that only include a header.
    units = [unit for unit in units if unit.file.parent.name != "alone"]
    selected = select({source: unit.files_read_by(source) for unit in units for source in unit.sources}, changed)

    directory.mkdir(exist_ok=True)
    entries = []
    for number, unit in enumerate(units):
        is_example = unit.file.is_relative_to(database.parent.resolve() / "examples")
        if sources := [source for source in unit.sources if source in selected and not is_example]:
            entries.append(unit.entry_for(sources, directory.resolve() / f"unity_{number}.cxx"))
    (directory / "compile_commands.json").write_text(json.dumps(entries, indent=1))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
