// Refuses blacklisted peers at rooms and mailboxes, closes their connections, and reports what peers do wrong there.

import { BlacklistCache, retryAfterMsOf } from '../../protocol/blacklist/blacklist-cache.ts'
import { JUDGED_EVERY_MS } from '../../protocol/blacklist/limits.ts'
import { OffenceCounter, type OffenceReport, offenceOf } from '../../protocol/blacklist/offences.ts'
import type { ListedPeers } from '../../protocol/blacklist/types.ts'
import { registryObjectName, registryOf } from '../../protocol/core/registries.ts'
import type { ConnectedObject, PeerAdmission, Refusal } from '../core/feature.ts'

interface BlacklistStub {
  listedSince(version: string | undefined): Promise<ListedPeers | undefined>
  offended(report: OffenceReport): Promise<void>
}

interface Settings {
  readonly BLACKLISTS: { getByName(name: string): BlacklistStub }
}

/** Shared by all objects of the isolate. */
const lists = new BlacklistCache()
/** The key is the array of the peer id. Each object has its own array. */
const judgedAtMs = new WeakMap<Uint8Array, number>()

export class BlacklistAdmission implements PeerAdmission {
  readonly #object: ConnectedObject
  readonly #offences = new OffenceCounter()

  constructor(object: ConnectedObject) {
    this.#object = object
  }

  admit(peer: Uint8Array): Refusal | undefined | Promise<Refusal | undefined> {
    const name = this.#nameFor(peer)
    const asking = lists.asking(name, Date.now())
    if (asking === 'first') return this.#ask(name).then(() => refusalOf(name, peer))
    if (asking === 'meanwhile') void this.#ask(name).then(() => this.#judge(peer))
    return refusalOf(name, peer)
  }

  /** Checks a peer that sends messages again every half minute. A peer that only listens does no harm. */
  peerActive(peer: Uint8Array): void {
    const nowMs = Date.now()
    if (nowMs - (judgedAtMs.get(peer) ?? 0) < JUDGED_EVERY_MS) return
    judgedAtMs.set(peer, nowMs)
    void this.#judge(peer)
  }

  dropped(peer: Uint8Array, reason: string): void {
    const offence = offenceOf(reason)
    const report = offence && this.#offences.count(peer, offence)
    if (report === undefined) return
    const name = this.#nameFor(peer)
    // The next report replaces one that is lost.
    const reported = this.#stub(name).offended(report)
    void reported
      .then(() => this.#ask(name))
      .then(
        () => this.#judge(peer),
        () => {},
      )
  }

  async #judge(peer: Uint8Array): Promise<void> {
    const refusal = await this.admit(peer)
    if (refusal !== undefined) this.#object.close(peer, refusal)
  }

  /** If the list cannot be read, the last one counts for a while. After that, peers are admitted by their pass alone. */
  async #ask(name: string): Promise<void> {
    const list = this.#stub(name).listedSince(lists.versionOf(name))
    await list.then((changed) => lists.told(name, changed, Date.now())).catch(() => {})
  }

  #stub(name: string): BlacklistStub {
    return (this.#object.env as Settings).BLACKLISTS.getByName(name)
  }

  #nameFor(peer: Uint8Array): string {
    return registryObjectName(this.#object.network, registryOf(peer))
  }
}

function refusalOf(name: string, peer: Uint8Array): Refusal | undefined {
  const nowMs = Date.now()
  const verdict = lists.verdict(name, peer, nowMs)
  if (verdict.kind !== 'listed') return undefined
  return { code: 'blacklisted', retryAfterMs: retryAfterMsOf(verdict.untilMs, nowMs) }
}
