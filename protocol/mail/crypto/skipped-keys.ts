// Erases the keys that we keep for messages which have not arrived.
//
// Each run of messages from a peer has a *chain* of keys. If a message is missing, its key stays in
// the chain's `skipped` list, in case it arrives late. For forward secrecy, and to bound the size
// of the record, these keys must not stay for ever.

import { MAIL_RECEIVING_CHAINS_MAX, MAIL_SKIPPED_KEYS_MAX } from '../limits.ts'
import type { ReceivingChain, Session, SessionRecord } from './session.ts'

type SkippedKey = ReceivingChain['skipped'][number]

/**
 * Erases the skipped keys that have expired, the oldest ones beyond the limit, and the chains that
 * are no longer needed. Call this once a day and commit the result. Returns the same object if
 * there is nothing to erase.
 */
export function forgetOldKeys(record: SessionRecord, nowMs: number): SessionRecord {
  const allKeys = record.sessions
    .flatMap((session) => session.receivingChains)
    .flatMap((chain) => chain.skipped)
  const keysToKeep = allKeys
    .filter(({ untilMs }) => untilMs > nowMs)
    .sort((one, other) => one.untilMs - other.untilMs)
    .slice(-MAIL_SKIPPED_KEYS_MAX)

  const keepsAllChains = record.sessions.every(
    ({ receivingChains }) => neededChains(receivingChains).length === receivingChains.length,
  )
  if (keysToKeep.length === allKeys.length && keepsAllChains) {
    return record
  }

  const kept = new Set(keysToKeep)
  return { ...record, sessions: record.sessions.map((session) => withOnlyKeys(session, kept)) }
}

function withOnlyKeys(session: Session, kept: ReadonlySet<SkippedKey>): Session {
  const chains = session.receivingChains.map((chain) => ({
    ...chain,
    skipped: chain.skipped.filter((key) => kept.has(key)),
  }))

  return { ...session, receivingChains: neededChains(chains) }
}

/** The newest chain comes first, and is always needed. An older one is needed while it has keys. */
function neededChains(chains: readonly ReceivingChain[]): ReceivingChain[] {
  const needed = chains.filter((chain, index) => index === 0 || chain.skipped.length > 0)
  return needed.slice(0, MAIL_RECEIVING_CHAINS_MAX)
}
