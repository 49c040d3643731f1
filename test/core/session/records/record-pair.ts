// Helpers for the record tests. They create the two ends of a link from fixed secrets, without a
// handshake.

import { utf8 } from '../../../../protocol/core/base/bytes.ts'
import type { Suite } from '../../../../protocol/core/crypto/suite.ts'
import { KeyUpdater } from '../../../../protocol/core/session/records/key-update.ts'
import type { RecordType } from '../../../../protocol/core/session/records/layout.ts'
import {
  type RecordChannel,
  RecordLayer,
} from '../../../../protocol/core/session/records/record-layer.ts'

export const CONTROL: RecordChannel = { path: 0, index: 0, ordered: true }
export const BULK: RecordChannel = { path: 0, index: 1, ordered: true }
export const GOSSIP: RecordChannel = { path: 0, index: 2, ordered: false }

const secret = (filling: number) => new Uint8Array(32).fill(filling)

export class LinkEnd {
  readonly layer: RecordLayer
  readonly rekeying: KeyUpdater
  nowMs = 0

  constructor(suite: Suite, role: 'initiator' | 'responder', root = secret(3)) {
    const [send, receive] = role === 'initiator' ? [secret(1), secret(2)] : [secret(2), secret(1)]
    this.layer = new RecordLayer(suite, { send, receive })
    this.rekeying = new KeyUpdater(suite, this.layer, { role, root }, 0)
  }

  seal(
    what: string | Uint8Array,
    channel = CONTROL,
    type: RecordType = 'data',
  ): Promise<Uint8Array> {
    return this.layer.seal(channel, type, typeof what === 'string' ? utf8(what) : what, this.nowMs)
  }

  /** Returns the text of the record, or the reason why it was dropped. */
  async open(record: Uint8Array, channel = CONTROL): Promise<string> {
    const opened = await this.layer.open(channel, record, this.nowMs)
    return opened.kind === 'drop' ? opened.reason : Buffer.from(opened.body).toString()
  }
}

export function ends(
  suite: Suite,
  other = suite,
): { readonly alice: LinkEnd; readonly bob: LinkEnd } {
  return { alice: new LinkEnd(suite, 'initiator'), bob: new LinkEnd(other, 'responder') }
}

export function advanceTime(ms: number, ...who: readonly LinkEnd[]): void {
  for (const end of who) {
    end.nowMs += ms
  }
}

export async function offered(alice: LinkEnd): Promise<Uint8Array> {
  const offer = await alice.rekeying.offer()
  if (offer === undefined) {
    throw new Error('the key updater made no offer')
  }

  return offer
}

export async function sent(
  answer: ReturnType<LinkEnd['rekeying']['receive']>,
): Promise<Uint8Array> {
  const what = await answer
  if (what.kind !== 'send') {
    throw new Error(`expected a message to send, but got ${JSON.stringify(what)}`)
  }

  return what.body
}

/** Exchanges the offer and the answer. No record uses the new keys yet. */
export async function exchange(alice: LinkEnd, bob: LinkEnd) {
  const offer = await offered(alice)
  const answer = await sent(bob.rekeying.receive('rekeyOffer', offer, bob.nowMs))
  await sent(alice.rekeying.receive('rekeyAnswer', answer, alice.nowMs))

  return { offer, answer }
}
