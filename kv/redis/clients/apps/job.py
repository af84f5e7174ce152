"""What each job does."""


def record(line: str) -> None:
    with open("done", "a") as done:
        done.write(line)
