// The messages between the connection managers of two peers. README.md has their layout.

import { Reader, WireError, Writer } from '../core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../core/base/encoding.ts'
import { PEER_ID_BYTES, type PeerId, parsePeerId, peerIdText } from '../core/identity/peer-id.ts'
import { SESSION_BYTES } from '../core/wire/frame-registry.ts'
import type { Limit } from './bandwidth/types.ts'
import { INTRODUCTIONS_MAX } from './limits.ts'
import type { TopologyMessage } from './topology/types.ts'

/** `relay` and `signal` carry what a room would. `closed`: the carrier cannot reach the other end. */
export type CircuitKind = 'relay' | 'signal' | 'closed'

export interface CircuitFrame {
  /** `forward` goes to the carrier and names the receiver. `forwarded` comes from it and names the sender. */
  readonly kind: 'forward' | 'forwarded'
  readonly as: CircuitKind
  readonly peer: string
  readonly bytes: Uint8Array
}

export type OverlayFrame = { readonly overlay: number } & (
  | { readonly kind: 'topology'; readonly message: TopologyMessage }
  | { readonly kind: 'data'; readonly bytes: Uint8Array }
  /** `previous` is empty, or repeats the datagram with the number before. */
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

const KINDS = ['probe', 'limit', 'held', 'forward', 'forwarded', 'topology', 'data', 'datagram'] as const
const CIRCUIT_KINDS = ['relay', 'signal', 'closed'] as const
const MESSAGES = ['graft', 'accept', 'prune', 'ask', 'introduce'] as const
const SEATS = ['near', 'random', 'super'] as const
const FLAGS = [false, true] as const
const U32_MAX = 0xffff_ffff

/** The machines name a tab by both ids. A false introduction then names another peer, not a known one. */
export function keyOf({ id, connectionId }: { readonly id: PeerId; readonly connectionId: string }): string {
  return `${id}/${connectionId}`
}

export function tabOf(key: string): { readonly id: PeerId; readonly connectionId: string } {
  const [id, connectionId] = key.split('/') as [PeerId, string]
  return { id, connectionId }
}

export function encodeFrame(frame: Frame): Uint8Array {
  const to = new Writer().u8(KINDS.indexOf(frame.kind))
  switch (frame.kind) {
    case 'probe':
      return to.done()
    case 'limit':
      return to
        .u8(Number(frame.isLive))
        .u32(Math.min(U32_MAX, Math.ceil(frame.kbps)))
        .done()
    case 'held':
      return to.u8(Number(frame.isHeld)).done()
    case 'forward':
    case 'forwarded':
      return writePeer(to.u8(CIRCUIT_KINDS.indexOf(frame.as)), frame.peer)
        .bytes(frame.bytes)
        .done()
    case 'topology':
      return writeMessage(to.u32(frame.overlay), frame.message).done()
    case 'data':
      return to.u32(frame.overlay).bytes(frame.bytes).done()
    case 'datagram':
      to.u32(frame.overlay).u32(frame.number).u16(frame.previous.length)
      return to.bytes(frame.previous).bytes(frame.bytes).done()
  }
}

/** Returns undefined if the bytes are no valid frame. */
export function tryDecodeFrame(bytes: Uint8Array): Frame | undefined {
  try {
    const from = new Reader(bytes)
    const frame = readFrame(from)
    from.end()
    return frame
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}

function readFrame(from: Reader): Frame {
  const kind = oneOf(from, KINDS)
  switch (kind) {
    case 'probe':
      return { kind }
    case 'limit': {
      const [isLive, kbps] = [oneOf(from, FLAGS), from.u32()]
      if (kbps === 0) throw new WireError('bad-value')
      return { kind, isLive, kbps: kbps === U32_MAX ? Number.POSITIVE_INFINITY : kbps }
    }
    case 'held':
      return { kind, isHeld: oneOf(from, FLAGS) }
    case 'forward':
    case 'forwarded':
      return { kind, as: oneOf(from, CIRCUIT_KINDS), peer: readPeer(from), bytes: from.rest() }
    case 'topology':
      return { kind, overlay: from.u32(), message: readMessage(from) }
    case 'data':
      return { kind, overlay: from.u32(), bytes: from.rest() }
    case 'datagram':
      return {
        kind,
        overlay: from.u32(),
        number: from.u32(),
        previous: from.bytes(from.u16()),
        bytes: from.rest(),
      }
  }
}

function writeMessage(to: Writer, message: TopologyMessage): Writer {
  to.u8(MESSAGES.indexOf(message.kind))
  if (message.kind === 'graft') to.u8(SEATS.indexOf(message.seat)).u8(Number(message.isNeedy))
  if (message.kind === 'introduce') for (const peer of message.peers) writePeer(to, peer)
  return to
}

function readMessage(from: Reader): TopologyMessage {
  const kind = oneOf(from, MESSAGES)
  if (kind === 'graft') return { kind, seat: oneOf(from, SEATS), isNeedy: oneOf(from, FLAGS) }
  if (kind !== 'introduce') return { kind }
  const peers: string[] = []
  while (from.remaining > 0 && peers.length < INTRODUCTIONS_MAX) peers.push(readPeer(from))
  return { kind, peers }
}

function writePeer(to: Writer, key: string): Writer {
  const { id, connectionId } = tabOf(key)
  return to.bytes(parsePeerId(id)).bytes(fromBase64url(connectionId) as Uint8Array)
}

function readPeer(from: Reader): string {
  return keyOf({
    id: peerIdText(from.bytes(PEER_ID_BYTES)),
    connectionId: toBase64url(from.bytes(SESSION_BYTES)),
  })
}

function oneOf<Value>(from: Reader, values: readonly Value[]): Value {
  const value = values[from.u8()]
  if (value === undefined) throw new WireError('bad-value')
  return value
}
