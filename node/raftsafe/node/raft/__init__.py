"""Replicate opaque bytes with raftsafe's own implementation of Raft. pysyncobj only holds seven of its variables.

This package knows nothing about secrets, HTTP or Kubernetes. The core makes the decisions, and a driver performs the
I/O. A driver repeats this loop:

    for sender, message in inbox():
        core.receive(sender, message)
    core.tick()
    ready = core.take_ready(disk_free=True)
    for member, message in ready.messages:
        send(member, message)
    if ready.ops:
        wal.append(ready.ops)
        core.durable(ready.lsn)
    for token, outcome, value in core.apply():
        answer(token, outcome, value)

**A message is sent only after the state that it reports is durable on this member.** A vote or an acknowledgement is
not in `ready.messages` until `durable` has been called for the operations that it depends on (state.py:Outbox). All
other messages are sent immediately, so that the other members work while this one writes.

    core.py       handles every event and role change; lists the parts of the core
    node.py       assembles a member for production; stepper.py runs the loop above on asyncio
    disk.py       reads and writes the log and the snapshots, in threads
    slow_disk.py remembers slow writes, for errors, the log and the status
    upkeep.py     handles free space and damage at run time; rejoin.py handles damage at startup
    origin.py     recognizes a volume that is a copy; volume_faults.py describes that and its consequences
    proposer.py   serves writes and reads for the rest of the store node
    peers.py      decides which peers to dial, accept and add as members
    transport.py  keeps the peers connected; connection.py has the protocol of one connection
    wal.py        stores the log on disk, with wal_writer.py; snapshot.py stores the snapshots

The modules share these terms:

- A greeting is the first message on a connection, in which a node describes itself. An announcement is state that
  nodes exchange outside the log.
- A member ID is a pod's name followed by the identity of its disk. A disk is blank if it belongs to no cluster yet.
- An entry is (data, index, term), and the first byte of its data is its kind. The log's base is the index before its
  first entry. The commit hint is a commit index that is stored, so that a restarted member can apply entries without a
  leader.
- A step is one pass of the loop above. An LSN is the sequence number of a disk operation. A token is the driver's
  handle for a request, and the core returns it with the outcome.
- `seq` numbers the leader's rounds of messages, and responses repeat it. A peer's window is the limit on the entries
  that it has been sent but has not acknowledged.
- The WAL (write-ahead log) is the log on disk, and a segment is one of its files. Each file has its own key, which is
  stored in its key header, wrapped (encrypted) by the root key.
- The reserve is a file that holds free space for the log and the next snapshot. Room is the number of bytes that
  ordinary writes may still use without it (room.py).
- The scrub re-reads the files to find damage (scrub.py). Files that are damaged at startup are set aside: they are
  renamed, and the node joins as a new member. An erasure round removes purged data from the disk (erasure.py).
"""
