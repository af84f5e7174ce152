"""A connection to a Redis port."""

import socket


class Redis:
    def __init__(self, port: int) -> None:
        with socket.create_connection(("127.0.0.1", port), 30) as to:
            self.stream = to.makefile("rwb")

    def ask(self, command: str) -> str:
        """Sends a line as it is typed into `redis-cli`."""
        self.stream.write(command.encode() + b"\r\n")
        self.stream.flush()
        return self.reply()

    def do(self, *commands: str) -> None:
        for command in commands:
            reply = self.ask(command)
            assert not (reply.startswith("-") and reply.isupper()), (command[:100], reply)

    def reply(self) -> str:
        """In the notation of `kv/tests/process/redis.rs`. Of an error, only the first word."""
        line = self.stream.readline().decode().strip()
        kind, rest = line[0], line[1:]
        if line in ("$-1", "*-1"):
            return "nil"
        if kind == "$":
            return self.stream.read(int(rest) + 2)[:-2].decode()
        if kind == "*":
            return "[" + " ".join(self.reply() for _ in range(int(rest))) + "]"
        return line.split()[0] if kind == "-" else rest
