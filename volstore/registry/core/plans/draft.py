"""The state as it would be after some steps of a plan."""

from collections.abc import Iterator

from volstore.registry.core.classes.use import volumes_of
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume

_OWN = ("namespace_rows", "_plugins", "classes", "access", "tombstones", "recorder", "_events", "note")


class Draft(State):
    """A state with its own copies of the namespaces, plugins, classes, policies, roles and logins, which may be
    changed. It has no tokens. All other tables are those of the `real` state, and must only be read.

    The volumes are too many to copy. So a draft hides those that have `departed`, and lists those that would be
    `stored`, each with the name of its class.
    """

    def __init__(self, real: State) -> None:
        super().__init__()
        vars(self).update({name: value for name, value in vars(real).items() if name not in _OWN})
        self.namespace_rows.copy_rows(real.namespace_rows)
        self._plugins.copy_rows(real._plugins)
        self.classes.copy_rows(real.classes)
        self.access.copy_rights(real.access)
        self.real = real
        self.departed: set[Key] = set()
        self.stored: dict[Key, tuple[Volume, str]] = {}

    def _stays(self, volume: Volume) -> bool:
        return (volume.namespace, volume.id) not in self.departed

    def volume(self, namespace: str, id: str) -> Volume | None:
        return None if (namespace, id) in self.departed else super().volume(namespace, id)

    def volumes_in(self, namespace: str) -> Iterator[Volume]:
        yield from filter(self._stays, super().volumes_in(namespace))
        yield from (volume for volume, _ in self.stored.values() if volume.namespace == namespace)

    def first_on_disk(self, plugin_id: str, external_id: str) -> Volume | None:
        return next(filter(None, (self.volume(*key) for key in self.keys_on_disk(plugin_id, external_id))), None)

    def sharing_disk(self, volume: Volume, most: int) -> list[Volume]:
        return list(filter(self._stays, super().sharing_disk(volume, most)))

    def volumes_of_class(self, name: str) -> Iterator[Volume]:
        yield from (volume for volume in volumes_of(self, name) if (volume.namespace, volume.id) not in self.stored)
        yield from (volume for volume, class_name in self.stored.values() if class_name == name)
