// Channel bindings tie a handshake to the channel that it runs on. Both peers hash their view of
// the channel into the transcript. A man in the middle has to open two channels, so the peers'
// views differ and they derive different keys.

import { concat, utf8, Writer } from '../../base/bytes.ts'
import type { Hash } from '../../crypto/suite.ts'
import { SESSION_BYTES } from '../../wire/frame-registry.ts'

/** A member's address in a room, and the session id with which it joined. */
export interface MemberAddress {
  readonly address: number
  readonly session: Uint8Array
}

/**
 * A channel through a room. The binding includes both peers' session ids (decision 5), so the
 * handshake fails if the room misreports either of them. It omits the edge's host name, because
 * peers may reach the same edge under different names.
 */
export interface RelayBinding {
  readonly kind: 'relay'
  readonly network: string
  readonly room: string
  readonly initiator: MemberAddress
  readonly responder: MemberAddress
}

/**
 * A data channel, identified by the SHA-256 fingerprints of both DTLS certificates. A TCP
 * connection uses two random tokens instead.
 */
export interface DtlsBinding {
  readonly kind: 'dtls'
  readonly initiator: Uint8Array
  readonly responder: Uint8Array
}

/**
 * `initiator` and `responder` refer to the roles in the link's handshake, regardless of which peer
 * opened the channel.
 */
export type Binding = RelayBinding | DtlsBinding

const TYPE = { relay: 1, dtls: 2 } as const
const FINGERPRINT_BYTES = 32
const TEXT_BYTES_MAX = 0xffff
const ADDRESS_MAX = 0xffff_ffff

/**
 * Returns `type 1 ‖ length 1 ‖ value`. An invalid binding throws, because it can only result from a
 * bug in this client.
 */
export async function encodeBinding(hash: Hash, binding: Binding): Promise<Uint8Array> {
  if (binding.kind === 'relay') {
    const digest = await hash.sha256(encodeRelayBinding(binding))
    return withTypeAndLength(TYPE.relay, digest)
  }

  checkField(binding.initiator.length === FINGERPRINT_BYTES, 'fingerprint')
  checkField(binding.responder.length === FINGERPRINT_BYTES, 'fingerprint')

  return withTypeAndLength(TYPE.dtls, concat([binding.initiator, binding.responder]))
}

function checkField(isValid: boolean, field: string): void {
  if (!isValid) {
    throw new RangeError(`invalid ${field}`)
  }
}

function withTypeAndLength(type: number, value: Uint8Array): Uint8Array {
  return concat([Uint8Array.of(type, value.length), value])
}

/** Strings are length-prefixed, so that `ab ‖ c` differs from `a ‖ bc`. */
function encodeRelayBinding({ network, room, initiator, responder }: RelayBinding): Uint8Array {
  const writer = new Writer()

  for (const text of [network, room]) {
    const bytes = utf8(text)
    checkField(bytes.length <= TEXT_BYTES_MAX, 'name')
    writer.u16(bytes.length).bytes(bytes)
  }

  for (const { address, session } of [initiator, responder]) {
    checkField(Number.isInteger(address) && address >= 0 && address <= ADDRESS_MAX, 'address')
    checkField(session.length === SESSION_BYTES, 'session')
    writer.u32(address).bytes(session)
  }

  return writer.done()
}
