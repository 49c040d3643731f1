// A malicious peer that uses the protocol's own functions to seal arbitrary content.

import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { readBundle } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { seal } from '../../../protocol/mail/crypto/seal.ts'
import { newSessionRecord } from '../../../protocol/mail/crypto/session-record.ts'
import {
  type Content,
  encodeContent,
  type MessageHeader,
} from '../../../protocol/mail/envelope-content.ts'
import { type MailOwner, newOwner } from '../support/participants.ts'
import { type HostileEnvelope, storedEnvelopeOf } from './hostile-edge.ts'

/**
 * Returns a function that seals arbitrary content for the victim. `mailbox` is the reply address
 * that the attacker claims.
 */
export async function attacker(
  victim: {
    readonly id: string
    readonly box: { head: Uint8Array | undefined }
  },
  { as, mailbox }: { readonly as?: MailOwner; readonly mailbox?: Uint8Array } = {},
) {
  const suite = await openSuite()
  const identity = as ?? (await newOwner())
  const peer = parsePeerId(victim.id)
  const bundle = await readBundle(suite, victim.box.head as Uint8Array, peer, Date.now())
  if (bundle.kind !== 'bundle') {
    throw new Error(`the prekey bundle was rejected: ${bundle.reason}`)
  }

  let sessionRecord = newSessionRecord(peer, Date.now())
  const me = { identity: { id: identity.id, key: identity.key }, mailbox: mailbox ?? identity.id }
  return async (content: Content): Promise<HostileEnvelope> => {
    const how = { nowMs: Date.now(), bundle }
    const sealed = await seal(suite, me, sessionRecord, encodeContent(content), how)
    sessionRecord = sealed.sessionRecord

    return storedEnvelopeOf(sealed.envelope)
  }
}

export const idOf = (n: number) => new Uint8Array(16).fill(n)

/** Returns a message for the channel 'mail', encoded as an honest client would encode it. */
function encodedMessage(n: number, message: unknown): Uint8Array {
  return encodeCbor(['', 'mail', idOf(n), message], 'message')
}

/** Like an honest sender's message, this one names its predecessor, and so cannot overtake it. */
export function numberedContent(n: number, bytes: number): Content {
  const predecessor = { number: n, expiresAtMs: Date.now() + 600_000 }
  return said(n, bytes, n === 0 ? [] : [predecessor])
}

export const said = (
  n: number,
  bytes = 0,
  predecessors: MessageHeader['predecessors'] = [],
): Content => {
  const data = encodedMessage(n, bytes === 0 ? `said ${n}` : new Uint8Array(bytes))
  const header: MessageHeader = {
    id: toBase64url(idOf(n)),
    sequenceId: toBase64url(idOf(0)),
    priority: 'normal',
    number: n + 1,
    oldestNumber: 1,
    expiresAtMs: Date.now() + 60_000,
    predecessors,
    ackKey: toBase64url(new Uint8Array(32)),
  }

  return {
    accessKey: undefined,
    deviceProof: undefined,
    part: { header, index: 0, count: 1, bytes: data },
  }
}
