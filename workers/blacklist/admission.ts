// Refuses blacklisted peers at the Worker. A peer without a pass waits for the current list. A peer with a pass is
// judged by a list that is at most half a minute old. docs/decisions/0017-blacklist.md says why.

import {
  BlacklistCache,
  type BlacklistVerdict,
  retryAfterMsOf,
} from '../../protocol/blacklist/blacklist-cache.ts'
import { type OffenceReport, offenceOf } from '../../protocol/blacklist/offences.ts'
import type { AdminTerms, AuditEntry, ListedPeers, Listing } from '../../protocol/blacklist/types.ts'
import { REGISTRIES, registryObjectName, registryOf } from '../../protocol/core/registries.ts'
import type { EdgeContext, Env, Namespace } from '../core/feature.ts'
import type { HttpRefusal } from '../core/refusal.ts'

/** The blacklist object, by the methods that the Worker calls. */
export interface BlacklistStub {
  offended(report: OffenceReport): Promise<void>
  listedSince(version: string | undefined): Promise<ListedPeers | undefined>
  listing(peer: Uint8Array): Promise<Listing | undefined>
  listings(): Promise<readonly Listing[]>
  /** Returns undefined if the list is full. */
  list(peer: Uint8Array, terms: AdminTerms): Promise<Listing | undefined>
  /** Returns false if the peer was not listed. */
  unlist(peer: Uint8Array): Promise<boolean>
  audit(): Promise<readonly AuditEntry[]>
}

interface Bindings extends Env {
  readonly BLACKLISTS: Namespace<BlacklistStub>
}

/** Shared by all requests of this isolate. */
const lists = new BlacklistCache()

/** How long a peer without a pass waits if the list cannot be read. A restarted object is usually available again by then. */
const UNKNOWN_RETRY_MS = 2_000

export function blacklistOf(c: EdgeContext, network: string, peer: Uint8Array): BlacklistStub {
  return blacklistAt(c, registryObjectName(network, registryOf(peer)))
}

function blacklistAt(c: EdgeContext, name: string): BlacklistStub {
  return (c.env as Bindings).BLACKLISTS.getByName(name)
}

export function blacklistsOf(c: EdgeContext): readonly BlacklistStub[] {
  return Array.from({ length: REGISTRIES }, (_, number) =>
    blacklistAt(c, registryObjectName(c.get('network'), number)),
  )
}

export async function admit(
  c: EdgeContext,
  peer: Uint8Array,
  isNew: boolean,
): Promise<HttpRefusal | undefined> {
  const network = c.get('network')
  const verdict = isNew ? await currentVerdict(c, network, peer) : await knownVerdict(c, network, peer)
  if (verdict.kind === 'clear') return undefined
  if (verdict.kind === 'listed') {
    const { untilMs } = verdict
    const until =
      untilMs === null ? 'until an administrator removes it' : `until ${new Date(untilMs).toISOString()}`
    const retryAfterMs = retryAfterMsOf(untilMs, Date.now())
    return [403, 'blacklisted', `this peer is on the blacklist of this network ${until}`, { retryAfterMs }]
  }
  if (!isNew) return undefined
  const retryAfterMs = UNKNOWN_RETRY_MS
  return [503, 'busy', 'the blacklist cannot be read now; try again later', { retryAfterMs }]
}

export function offended(c: EdgeContext, peer: Uint8Array, reason: string): void {
  const offence = offenceOf(reason)
  if (offence === undefined) return
  const report = blacklistOf(c, c.get('network'), peer).offended({ peer, counts: { [offence]: 1 } })
  c.executionCtx.waitUntil(report.catch(() => {}))
}

async function currentVerdict(c: EdgeContext, network: string, peer: Uint8Array): Promise<BlacklistVerdict> {
  try {
    const listing = await blacklistOf(c, network, peer).listing(peer)
    return listing === undefined ? { kind: 'clear' } : { kind: 'listed', untilMs: listing.untilMs }
  } catch {
    return lists.verdict(registryObjectName(network, registryOf(peer)), peer, Date.now())
  }
}

async function knownVerdict(c: EdgeContext, network: string, peer: Uint8Array): Promise<BlacklistVerdict> {
  const name = registryObjectName(network, registryOf(peer))
  const asking = lists.asking(name, Date.now())
  if (asking === 'first') await refreshList(c, network, peer)
  if (asking === 'meanwhile') c.executionCtx.waitUntil(refreshList(c, network, peer))
  return lists.verdict(name, peer, Date.now())
}

/** Fetches the list that the peer would be on. If that fails, the old list is used for a while. */
export async function refreshList(c: EdgeContext, network: string, peer: Uint8Array): Promise<void> {
  const name = registryObjectName(network, registryOf(peer))
  const changed = blacklistAt(c, name).listedSince(lists.versionOf(name))
  await changed.then((list) => lists.told(name, list, Date.now())).catch(() => {})
}
