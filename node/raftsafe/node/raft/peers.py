"""Manage this node's peers: which to dial and accept, when to form a cluster, and when to change its members.

A disk is new if it has never joined under its ID. At the first start, blank disks form a cluster by writing the list of
voters as log entry 1. In a greeting, "level" is the level in use, "reads" is the highest one that the node supports,
and "release" is the first release that can read the level in use.

A peer needs a valid certificate, the name of a member or of a pod that belongs to the store, and the store's name.
Without that, a leftover volume could pass as an up-to-date follower and become leader.

A partitioned host keeps running its store node, so two disks with one name can be connected at once. The old one votes
until it is removed. Once it reaches a peer after that, it is rejected and exits.
"""

import logging
from collections.abc import Mapping

from raftsafe.model.api.answers_cluster import VolumeFault
from raftsafe.model.errors import Fatal
from raftsafe.model.levels import Level
from raftsafe.node.raft import membership_manager, volume_faults
from raftsafe.node.raft.bootstrap import RECOVERY_SEPARATOR, FirstStart
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import Accepted, Decision, Message, Refused
from raftsafe.node.raft.member_levels import MemberLevels
from raftsafe.node.raft.membership import MAX_SIZE, Config, name_of
from raftsafe.node.raft.membership_manager import MembershipManager
from raftsafe.node.raft.transport import PeerTransport, encode
from raftsafe.node.settings import Address, Settings, pod_names

FOREIGN_MEMORY_SECONDS = 10.0
"""How long a pod counts as foreign after it was refused. While it runs, it dials again within seconds."""
log = logging.getLogger("raft")


def _config_index_of(greeting: Message) -> int:
    """Return the log index of a peer's newest configuration, or 0 if its greeting has none."""
    known = greeting.get("config")
    return known if isinstance(known, int) else 0


def _is_new(greeting: Message) -> bool:
    """Return whether a peer has never joined under its ID."""
    return greeting.get("new", greeting.get("blank")) is True


class Peers:
    """Connects the transport with the membership of the Raft core."""

    def __init__(self, core: Core, transport: PeerTransport, settings: Settings) -> None:
        machine = core.machine
        now = core.clock.now()
        self._machine = machine
        self._levels = MemberLevels(core.member, machine.newest_level, settings.level_after, now)
        """The storage level that each member supports."""
        self.configured: Mapping[str, Address] = settings.peers
        """The addresses in SAFE_PEERS, by pod name."""
        self._core = core
        self._membership = core.membership
        self._transport = transport
        self._settings = settings
        self._greetings: dict[str, Message] = {}
        """The greeting of each connected peer, by member ID."""
        self._announcements: dict[str, Message] = {}
        """The last announcement of each connected peer, and of this node."""
        self._manager = MembershipManager(settings.election_max)
        """Decides when to add, promote and remove members."""
        self._first_start = FirstStart(core.clock.now(), unlisted_peers=bool(self._unlisted_pods()))
        """Decides whether this node forms a new cluster while its disk is blank."""
        self._foreign_until: dict[str, float] = {}
        """For each pod whose volume belongs to another store, until when that is reported."""
        self._logged_faults: tuple[VolumeFault, ...] = ()
        self._dialed = Config()
        """The configuration from which the list of peers to dial was last built."""
        self._update_dialed_peers()

    # -- events --------------------------------------------------------------------------------------------------
    def connected(self, member: str, greeting: Message) -> None:
        """Record a newly connected peer's greeting, and continue the first start if it is not complete."""
        self._greetings[member] = greeting
        self._foreign_until.pop(name_of(member), None)
        self._levels.greeted(member, greeting, self._core.clock.now())
        self._manager.greeted(member, new=_is_new(greeting))
        if (
            greeting.get("blank") is True
            and self._membership.config_index == 1
            and member in self._membership.config.voters
        ):
            # The peer missed the first start, or stopped before storing it. Blank disks do not vote, so a cluster that
            # only a minority knows of would otherwise never start.
            self._send_first_start(member)
        self._consider_first_start()

    def disconnected(self, member: str) -> None:
        self._greetings.pop(member, None)
        self._announcements.pop(member, None)

    # -- announcements of other parts of a node ------------------------------------------------------------------
    def announce(self, parts: Message) -> None:
        """Merge `parts` into this node's announcement, and send the result to all connected peers."""
        own = {**self._announcements.get(self._core.member, {}), **parts}
        frame = encode({"type": "word", "word": own})  # "word" is the name of an announcement on the wire
        self._announcements[self._core.member] = own
        for member in self._greetings:
            self._transport.send(member, frame)

    def on_announcement(self, member: str, parts: Message) -> bool:
        """Store a peer's announcement, and return whether it differs from its previous one."""
        before = self._announcements.get(member)
        self._announcements[member] = parts
        return parts != before

    def announcements(self) -> dict[str, Message]:
        """Return each member's last announcement by pod name; empty if there is none."""
        return {name_of(member): self._announcements.get(member, {}) for member in self._membership.config.members}

    # -- periodic work and configuration -------------------------------------------------------------------------
    @property
    def changing(self) -> bool:
        """Whether the next membership check is waiting for the last change to be committed."""
        return self._manager.changed

    def tick(self) -> None:
        self._consider_first_start()
        self._manage_membership()

    def after_step(self) -> None:
        """Update the peers to dial if the step changed the configuration, and renew outdated greetings."""
        if self._core.restores.must_greet_again:
            self._core.restores.must_greet_again = False
            for member in list(self._greetings):
                self._transport.close(member)
        if self._membership.config is not self._dialed:
            self._update_dialed_peers()

    def configure(self, peers: Mapping[str, Address]) -> None:
        """Replace the configured peers, as if SAFE_PEERS had changed."""
        self.configured = dict(peers)
        self._update_dialed_peers()

    # -- dialing and accepting peers -----------------------------------------------------------------------------
    def address_of(self, name: str) -> Address | None:
        """Return a pod's address from SAFE_PEERS or the peer template, or None if neither has it."""
        return self.configured.get(name) or self._settings.address_of(name)

    def _update_dialed_peers(self) -> None:
        """Have the transport dial the configured, desired and current members; from a blank disk, also unlisted
        pods.
        """
        self._dialed = config = self._membership.config
        names = config.wanted(self.configured) | {name_of(member) for member in config.members}
        if self._membership.blank:
            names |= self._unlisted_pods()
        addresses = {name: self.address_of(name) for name in sorted(names - self.configured.keys())}
        self._transport.set_peers(
            {**self.configured, **{name: address for name, address in addresses.items() if address is not None}}
        )

    def _unlisted_pods(self) -> set[str]:
        """Return the names of the pods that may exist although SAFE_PEERS does not list them.

        If SAFE_PEERS lists only one pod, the cluster may have been scaled up since it was set. A blank disk must look
        for those pods before it forms a store of its own.
        """
        names = set(pod_names(self._settings.name, MAX_SIZE)) if len(self.configured) == 1 else set()
        return {name for name in names - self.configured.keys() if self.address_of(name) is not None}

    def greeting(self) -> Message:
        """Return the fields with which this node describes itself on a new connection."""
        return {
            "cluster": self._settings.cluster,
            "member": self._core.member,
            **self._core.greeting(),
            "config": self._membership.config_index,
            "store": self._membership.config.store,
            "reads": self._machine.newest_level,
            "level": self._machine.level,
            "release": self._machine.release,
        }

    def decide_peer(self, name: str, greeting: Message) -> Decision:
        """Decide whether the peer with this greeting may connect."""
        if self._is_foreign(greeting):
            self._foreign_until[name] = self._core.clock.now() + FOREIGN_MEMORY_SECONDS
            return Refused(f"the volumes of {name} and {self._settings.name} belong to different stores")
        if (mismatch := self._level_mismatch(name, greeting)) is not None:
            return mismatch
        if notice := self.notice_for(greeting):
            return Refused(f"its volume was replaced by that of {notice['by']}")
        if not self._core.shares_history(str(greeting.get("member")), greeting):
            return Refused(f"{name} and {self._settings.name} have committed different writes; see `safe status`")
        # A node with damaged files connects only to ask whether it may discard them. Only its own store may answer.
        stranger = not _is_new(greeting) and greeting.get("member") not in self._membership.config.members
        if stranger and greeting.get("damaged") is True:
            return Refused("its volume is damaged, and does not belong to a member of this store")
        return self._membership.decide_peer(name, self.configured.keys(), _config_index_of(greeting))

    def _is_foreign(self, greeting: Message) -> bool:
        """Return whether the peer's volume belongs to a different store."""
        peer_store = greeting.get("store")
        own_store = self._membership.config.store
        # A store from an earlier release has no identity. If this store was recovered from one surviving member, a peer
        # that has data but no identity belongs to the store before the recovery.
        predates_recovery = RECOVERY_SEPARATOR in own_store and greeting.get("blank") is not True
        return bool(own_store and peer_store != own_store and (peer_store or predates_recovery))

    def volume_faults(self) -> tuple[VolumeFault, ...]:
        """Return the volumes that keep this member, or one of the store's other pods, out of the store."""
        now = self._core.clock.now()
        # A pod on a partitioned Kubernetes node may still dial after it was replaced or scaled away.
        missing = self._membership.config.wanted(self.configured) - set(map(name_of, self._greetings))
        foreign = sorted(name for name, until in self._foreign_until.items() if now < until and name in missing)
        return volume_faults.describe(self._core, foreign, self._settings.namespace)

    def _log_volume_faults(self) -> None:
        faults = self.volume_faults()
        # Without a quorum, this node may be the foreign one, and must not advise replacing the others.
        if not self._core.has_quorum:
            faults = tuple(fault for fault in faults if fault.node == self._settings.name)
        for fault in faults:
            if fault not in self._logged_faults:
                log.error("%s; %s", fault.message, fault.hint)
        self._logged_faults = faults

    # -- replaced members ----------------------------------------------------------------------------------------
    def notice_for(self, greeting: Message) -> Message | None:
        """Return the message that tells a peer that its volume was replaced, or None if it was not."""
        member = str(greeting.get("member"))
        replacement = membership_manager.replaced_by(
            self._core, member, new=_is_new(greeting), peer_config_index=_config_index_of(greeting)
        )
        if replacement is None or self._is_foreign(greeting):
            return None
        return {"type": "replaced", "member": member, "by": replacement, "quorum": self._core.has_quorum}

    def on_replaced_notice(self, notice: Message) -> None:
        """Raise Fatal if a peer's notice shows that this volume was replaced.

        No leader would serve this node again, so it would deliver stale secrets forever. A peer without a quorum may
        not know yet of a learner that is catching up, so its notice counts only if this node considers itself a member.
        """
        core = self._core
        certain = notice.get("quorum") is True or core.member in self._membership.config.members
        if notice.get("member") == core.member and certain and not core.has_quorum:
            name = self._settings.name
            raise Fatal(
                f"this volume ({core.member}) was replaced by {str(notice.get('by'))[:128]} and cannot join again",
                hint=f"no action is needed if another pod runs as {name}. Otherwise give this one an empty volume: "
                f"`safe replace {name}`",
            )

    # -- levels --------------------------------------------------------------------------------------------------
    def _level_mismatch(self, name: str, greeting: Message) -> Refused | None:
        """Return a refusal if one of the two nodes does not support the other's storage level."""
        machine = self._machine
        reads = greeting.get("reads", Level.FIRST)
        level = greeting.get("level", Level.FIRST)
        if type(reads) is int and reads < machine.level:
            needed = f"run {machine.release} or newer on that node"
            return Refused(f"{name} cannot read this store, which is at level {machine.level}: {needed}")
        if type(level) is int and level > machine.newest_level:
            release = str(greeting.get("release"))[:64]
            return Refused(
                f"this node cannot read the store of {name}, which is at level {level}: run {release} or newer on "
                "this node"
            )
        return None

    def next_level(self, *, unwritten: bool) -> int | None:
        """Return the storage level that the store may move to now, or None. `unwritten` means that it has no data.

        A store without data has nothing to roll back to, so it moves immediately to the highest level that all members
        support. For any other store, see member_levels.py.
        """
        config = self._membership.config
        now = self._core.clock.now()
        if unwritten:
            shared = self._levels.shared(config.members, self._present())
            return shared if shared > self._machine.level else None
        return self._levels.next(config.members, self._present(), self._machine.level, now)

    def level_waits_for(self) -> list[str]:
        """Return messages that explain why the storage level does not rise; empty if there is no higher one."""
        config = self._membership.config
        now = self._core.clock.now()
        return self._levels.waits_for(config.members, self._present(), self._machine.level, now)

    def lowest_level(self) -> int:
        """Return the highest storage level that all connected members support."""
        present = self._present().intersection(self._membership.config.members) | {self._core.member}
        return self._levels.shared(present, present)

    def _present(self) -> set[str]:
        """Return the IDs of this member and the connected peers."""
        return self._core.state.connected | {self._core.member}

    def emptied(self) -> tuple[str, ...]:
        """Return the names of the voters whose pods are connected only with a blank disk, so that their data is
        lost.
        """
        voters = self._membership.config.voters
        blank_pods = {name_of(member) for member, greeting in self._greetings.items() if greeting.get("blank") is True}
        return tuple(
            name_of(member) for member in voters if name_of(member) in blank_pods and member not in self._greetings
        )

    # -- first start ---------------------------------------------------------------------------------------------
    def _consider_first_start(self) -> None:
        """Form a cluster if this blank node should (bootstrap.py), or log which volumes prevent it."""
        core = self._core
        if not self._membership.blank:
            return
        now = core.clock.now()
        if voters := self._first_start.voters(core.member, self.configured.keys(), self._greetings, now):
            self._form_cluster(voters)
        elif core.state.leader is None and (blockers := self._first_start.blockers_to_report(self._greetings, now)):
            log.warning(
                "no store has admitted the new disk of %s, and a new store is not created while one exists on the "
                "volume of %s: start the other nodes of that store. Delete that volume too only if none of its data "
                "is needed",
                self._settings.name,
                " and of ".join(blockers),
            )

    def on_first_start(self, member: str, voters: tuple[str, ...]) -> None:
        """Join the new cluster of `voters` that the peer `member` reports, if this disk is still blank."""
        if self._membership.blank and member in voters:
            self._form_cluster(voters)

    def _form_cluster(self, voters: tuple[str, ...]) -> None:
        """Write the first configuration, and pass it on to the other voters.

        Every node passes it on, because the first pod and its disk may be lost before all voters have received it.
        """
        self._core.bootstrap(voters)
        log.info("first start: voters %s", ", ".join(voters))
        for member in self._membership.peers:
            self._send_first_start(member)

    def _send_first_start(self, member: str) -> None:
        self._transport.send(member, encode({"type": "bootstrap", "voters": self._membership.config.voters}))

    # -- membership ----------------------------------------------------------------------------------------------
    def _manage_membership(self) -> None:
        """Run the membership check if it is due: disconnect removed peers, and let a leader propose the next change."""
        if not self._manager.due(self._core):
            return
        self._log_volume_faults()
        for member, greeting in list(self._greetings.items()):
            # The greeting is as old as the connection, and the peer may have become a member since. Update its "new"
            # field.
            decision = self.decide_peer(name_of(member), {**greeting, "new": member in self._manager.new})
            if not isinstance(decision, Accepted):
                log.info("peer %s was removed from the cluster: %s", member, decision.reason)
                self._transport.close(member)
        change = self._manager.act(self._core, self.configured.keys())
        if change is not None:
            log.info("membership: voters %s learners %s", change.voters, change.learners)
