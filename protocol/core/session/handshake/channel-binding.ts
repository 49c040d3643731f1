// Channel bindings. Both peers hash what they see of their channel into the handshake. If an
// attacker in the middle opens two channels, the peers see different ones, and get no common keys.

import { utf8, Writer } from '../../base/bytes.ts'
import { concat, type Hash } from '../../crypto/suite.ts'
import { SESSION_BYTES } from '../../wire/frame-registry.ts'

/** The address of a member, and the session that it said when it joined. */
export interface MemberAddress {
  readonly address: number
  readonly session: Uint8Array
}

/**
 * A channel through a room. It includes both sessions (decision 9), so no handshake succeeds if the room lies about one. It does not
 * include the edge's name, because peers can reach one edge by different names.
 */
export interface RelayBinding {
  readonly kind: 'relay'
  readonly network: string
  readonly room: string
  readonly initiator: MemberAddress
  readonly responder: MemberAddress
}

/** A data channel: the SHA-256 fingerprints of both DTLS certificates, from the session descriptions. TCP has two random tokens there. */
export interface DtlsBinding {
  readonly kind: 'dtls'
  readonly initiator: Uint8Array
  readonly responder: Uint8Array
}

/**
 * `initiator` and `responder` are the roles of the link, also if the other peer opened the channel.
 */
export type Binding = RelayBinding | DtlsBinding

const TYPE = { relay: 1, dtls: 2 } as const
const FINGERPRINT_BYTES = 32
const TEXT_BYTES_MAX = 0xffff
const ADDRESS_MAX = 0xffff_ffff

/** Returns `type 1 ‖ length 1 ‖ value`. Throws if the binding is invalid, because only this client's own data is in it. */
export async function encodeBinding(hash: Hash, binding: Binding): Promise<Uint8Array> {
  if (binding.kind === 'relay') return framed(TYPE.relay, await hash.sha256(relayed(binding)))
  for (const fingerprint of [binding.initiator, binding.responder]) {
    if (fingerprint.length !== FINGERPRINT_BYTES)
      throw new RangeError(`a fingerprint has ${FINGERPRINT_BYTES} bytes, not ${fingerprint.length}`)
  }
  return framed(TYPE.dtls, concat([binding.initiator, binding.responder]))
}

function framed(type: number, value: Uint8Array): Uint8Array {
  return concat([Uint8Array.of(type, value.length), value])
}

/** Texts have their length in front, so that `ab ‖ c` differs from `a ‖ bc`. */
function relayed({ network, room, initiator, responder }: RelayBinding): Uint8Array {
  const writer = new Writer()
  for (const text of [network, room]) {
    const bytes = utf8(text)
    if (bytes.length > TEXT_BYTES_MAX) throw new RangeError('a name is too long')
    writer.u16(bytes.length).bytes(bytes)
  }
  for (const { address, session } of [initiator, responder]) {
    if (!Number.isInteger(address) || address < 0 || address > ADDRESS_MAX)
      throw new RangeError(`${address} is not a member address`)
    if (session.length !== SESSION_BYTES) throw new RangeError(`a session has ${SESSION_BYTES} bytes`)
    writer.u32(address).bytes(session)
  }
  return writer.done()
}
