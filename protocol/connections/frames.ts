// The messages between the connection managers of two peers. README.md describes their layout.

import * as t from '../core/base/codec.ts'
import { type PeerId, peerIdCodec } from '../core/identity/peer-id.ts'
import { SESSION_BYTES } from '../core/wire/frame-registry.ts'
import type { Limit } from './bandwidth/machine.ts'
import { INTRODUCTIONS_MAX } from './limits.ts'
import type { TopologyMessage } from './topology/types.ts'

/** `relay` and `signal` replace the room frames of the same names. `closed` means that the relay peer cannot reach the other end. */
export type CircuitKind = 'relay' | 'signal' | 'closed'

export interface CircuitFrame {
  /** `forward` goes to the relay peer and names the receiver. `forwarded` comes from the relay peer and names the sender. */
  readonly kind: 'forward' | 'forwarded'
  readonly as: CircuitKind
  readonly peer: string
  readonly bytes: Uint8Array
}

export type OverlayFrame = { readonly overlay: number } & (
  | { readonly kind: 'topology'; readonly message: TopologyMessage }
  | { readonly kind: 'data'; readonly bytes: Uint8Array }
  /** `previous` is either empty or a copy of the preceding datagram. */
  | {
      readonly kind: 'datagram'
      readonly number: number
      readonly previous: Uint8Array
      readonly bytes: Uint8Array
    }
)

export type Frame =
  | { readonly kind: 'probe' }
  | ({ readonly kind: 'limit' } & Limit)
  | { readonly kind: 'held'; readonly isHeld: boolean }
  | CircuitFrame
  | OverlayFrame

/** Machines identify an endpoint by both its peer id and its connection id, so a false introduction cannot impersonate a known endpoint. */
export function keyOf({ id, connectionId }: { readonly id: PeerId; readonly connectionId: string }): string {
  return `${id}/${connectionId}`
}

export function endpointOf(key: string): { readonly id: PeerId; readonly connectionId: string } {
  const [id, connectionId] = key.split('/') as [PeerId, string]
  return { id, connectionId }
}

const peer = t.mapped(
  t.record({ id: peerIdCodec, connectionId: t.base64url(SESSION_BYTES) }),
  keyOf,
  endpointOf,
)
const circuit = { as: t.oneOf('relay', 'signal', 'closed'), peer, bytes: t.rest }
/** The largest value means unlimited. Zero is invalid, because it would stall a stream forever. */
const kbps = t.mapped(
  t.checked(t.u32, (raw) => raw > 0),
  (raw) => (raw === t.u32.max ? Number.POSITIVE_INFINITY : raw),
  (value) => Math.min(t.u32.max, Math.ceil(value)),
)

const message: t.Codec<TopologyMessage> = t.union({
  graft: { slot: t.oneOf('near', 'random', 'super'), isUnderconnected: t.flag },
  accept: {},
  prune: {},
  ask: {},
  introduce: { peers: t.list(peer, { max: INTRODUCTIONS_MAX }) },
})

const frame: t.Codec<Frame> = t.union({
  probe: {},
  limit: { isLive: t.flag, kbps },
  held: { isHeld: t.flag },
  forward: circuit,
  forwarded: circuit,
  topology: { overlay: t.u32, message },
  data: { overlay: t.u32, bytes: t.rest },
  datagram: { overlay: t.u32, number: t.u32, previous: t.sized(t.rest), bytes: t.rest },
})

export const encodeFrame = (value: Frame): Uint8Array => t.encode(frame, value)

/** Returns undefined if the bytes are not a valid frame. */
export const tryDecodeFrame = (bytes: Uint8Array): Frame | undefined => t.tryDecode(frame, bytes)
