"""The schema of the temporary database, and the statements that ledger.py runs on it. Times are in ms.

- had: a holder had a version. `keeps` is set if a newer version does not make the holder give it up.
- writes: how each version was created.
- signs: the state of a pod's stream after a line: open, closed, or gone if the sidecar sent a goodbye.
- copies: when a holder had a backup or a replica.
- runs, dropped, restarted: the line numbers found, the lines dropped and the restarts of each chain (coverage.py).
"""

from typing import Final

TABLES: Final = """
    PRAGMA journal_mode = OFF;
    PRAGMA temp_store = FILE;
    CREATE TABLE had (secret, version, written, holder, how, at, keeps, fields);
    CREATE TABLE writes (secret, version, written, at, kind, source, fields, certain);
    CREATE TABLE signs (holder, chain, seq, at, state);
    CREATE TABLE copies (holder, how, at);
    CREATE TABLE runs (chain, low, high, low_at, high_at);
    CREATE TABLE dropped (chain, seq, since, at, count, owners);
    CREATE TABLE restarted (chain PRIMARY KEY, at);
"""
# A version is in a copy if it was written before it, and neither purged nor pushed out of the history by then.
# Counting lines is not enough for the latter: a change can be logged twice, and numbers start again after a restore.
INSERT_COPIED_VERSIONS: Final = """
    INSERT INTO had
    SELECT secret, version, written, holder, how, last, 1, '*'
    FROM (
        SELECT *, CASE WHEN lead(version, :kept) OVER own >= version + :kept THEN lead(at, :kept) OVER own
                ELSE :never END AS pushed_out,
            min(CASE kind WHEN 'purge' THEN at ELSE :never END)
                OVER (PARTITION BY secret ORDER BY at DESC, version DESC) AS purged
        FROM (
            SELECT secret, version, written, kind, min(at) AS at FROM writes
            WHERE secret NOT IN (:recovery_key, :proven_backup) GROUP BY secret, version, written, kind = 'purge'
        )
        WINDOW own AS (PARTITION BY secret ORDER BY at, version)
    ) JOIN (SELECT holder, how, min(at) AS first, max(at) AS last FROM copies GROUP BY holder, how)
    WHERE kind != 'purge' AND at <= last AND min(pushed_out, purged) >= first
"""
# A sidecar also sends a goodbye when it moves to another store node. So a pod has terminated only if a goodbye was its
# last line, and it has no open stream to a node that was still running.
DELETE_TERMINATED_PODS: Final = """
    DELETE FROM had WHERE holder IN (
        SELECT holder FROM (
            SELECT holder, signs.at, max(seq),
                CASE WHEN state = 'open' AND restarted.at < :since THEN 'closed' ELSE state END AS state
            FROM signs LEFT JOIN restarted USING (chain) GROUP BY holder, chain
            UNION ALL SELECT holder, max(at), 0, 'closed' FROM had GROUP BY holder
        ) GROUP BY holder
        HAVING max(at) < :since AND NOT max(state = 'open') AND max(at) = max(CASE state WHEN 'gone' THEN at END)
    )
"""
CREATE_SENT_BEFORE: Final = """
    CREATE TABLE sent_before AS SELECT holder, secret, version, written, max(at) AS at FROM had
    WHERE how = 'sent' AND NOT keeps AND at < :since GROUP BY holder, secret, version, written
"""
# A single delivery must be later by version, delivery time and write time, because the clocks of two nodes differ, and
# version numbers start again after a restore.
DELETE_REPLACED: Final = """
    DELETE FROM had WHERE NOT keeps AND at < :since AND EXISTS (
        SELECT 1 FROM sent_before AS newer
        WHERE newer.holder = had.holder AND newer.secret = had.secret AND newer.version > had.version
            AND newer.at >= had.at AND coalesce(newer.written >= had.written, TRUE)
    )
"""
# A version that a sidecar claims to have comes without a write time. It is merged with the delivery of the same number
# to the same holder, if there is exactly one.
SELECT_EXPOSURES: Final = """
    SELECT secret, version, own, holder, group_concat(DISTINCT how), min(at), max(at), group_concat(DISTINCT fields)
    FROM (
        SELECT *, coalesce(
            written, CASE WHEN min(written) OVER same = max(written) OVER same THEN max(written) OVER same END
        ) AS own
        FROM had WHERE :only IN (0, version) OR version = 0
        WINDOW same AS (PARTITION BY secret, version, holder)
    ) GROUP BY secret, version, own, holder ORDER BY secret, version, own, holder
"""
SELECT_WRITES: Final = """
    SELECT version, written, at, kind, source, fields, certain FROM writes
    WHERE secret = :secret AND version = :version AND kind NOT IN ('purge', 'unclear') AND CASE
        WHEN :written IS NULL THEN at <= :before
        WHEN written IS NULL THEN abs(at - :written) < 60000
        ELSE written = :written END
    ORDER BY at DESC
"""
