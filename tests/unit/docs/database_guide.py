"""Reads the commands of docs/databases.md."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[3] / "docs"
GUIDE = (DOCS / "databases.md").read_text("utf-8")


def code(heading: str, language: str = "sh") -> list[str]:
    """Return the code blocks of the section whose heading starts like this."""
    level = len(heading.partition(" ")[0])
    section = re.split(rf"\n#{{2,{level}}} ", GUIDE.split(f"\n{heading}")[1])[0]
    return re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def step_3_of(server: str) -> str:
    """Return what follows `safe put` in step 3."""
    mariadb, mysql = code("### MySQL")
    postgresql = code("## 3.")[0].partition("\n")[2]
    return {"PostgreSQL": postgresql, "MySQL": mysql, "MariaDB": mariadb, "Redis": code("### Redis")[0]}[server]
