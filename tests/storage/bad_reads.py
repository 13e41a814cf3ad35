"""A disk that fails to read, or reads something else."""

from paxoskv.storage.async_files import Folder, Unreadable


class Disk(Folder):
    """bad: a file of which the disk can read nothing from `bad_from` on. changed: what is read as something else."""

    bad, bad_from, changed = "", 0, b""

    async def read(self, name: str, offset: int, size: int) -> bytes:
        if name == self.bad and offset + size > self.bad_from:
            raise Unreadable(f"{name} cannot be read")
        return (await super().read(name, offset, size)).replace(self.changed or b"no such bytes", b"*")
