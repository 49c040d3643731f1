// Encodes and decodes the messages between neighbours in the mesh. Trailing bytes make a message
// malformed. README.md has an example of each message.

import * as t from '../../core/base/formats/codec.ts'
import { KIB } from '../../core/base/units.ts'
import { bigU64 } from '../records/layout.ts'
import type { Key } from '../types.ts'
import {
  MESH_HOPS_MAX,
  MESH_NODES_MAX,
  MESH_PATH_TIMEOUT_MS,
  MESH_PROVIDERS_MAX,
} from './limits.ts'
import { type ItemKind, NODE_BYTES } from './types.ts'

/** Maximum number of detours that a request may specify. */
const MESH_DETOURS_MAX = 8
/**
 * Maximum size of a record. It is enough for a 64 KiB value with its header, or for a signed name
 * record.
 */
const MESH_RECORD_BYTES_MAX = 64 * KIB + 8 * KIB

// ---- message types
//
// Other features may reuse these numbers, because each message also names its feature.

/**
 * Type byte of the first message between neighbours, in which each proves its node id (see
 * crypto/node-id.ts). It is followed by a reply-requested flag (1 byte), the number of the week (4)
 * and the proof of work (4).
 */
export const MESH_HELLO = 0xcf

/** Type bytes of the other messages. The codecs at the end of this file define their fields. */
export const MESH_FRAME = {
  ping: 0xd0,
  pong: 0xd1,

  // Requests
  findNode: 0xd2,
  findValue: 0xd3,
  getProviders: 0xd4,
  store: 0xd5,
  addProvider: 0xd6,

  // Answers
  nodes: 0xd8, // The nearest known nodes. To any request but `findNode`, it means "not found".
  record: 0xd9,
  providers: 0xda,
  stored: 0xdb,
  refused: 0xdc, // The sender of the request may ask another neighbour.
} as const

export const MESH_REFUSAL = {
  served: 1, // The node has already forwarded a request of this lookup.
  busy: 2, // The node has reached one of its limits.
  late: 3, // The next node did not respond in time.
  invalid: 4, // The record to store is invalid.
} as const

export type MeshRefusal = keyof typeof MESH_REFUSAL

export type RequestKind = 'findNode' | 'findValue' | 'getProviders' | 'store' | 'addProvider'

export interface MeshRequest {
  readonly kind: RequestKind
  /** Identifies the request on one link. The answer repeats it. */
  readonly token: number
  /** The lookup's id. It is the same on every path and at every hop. */
  readonly lookup: bigint
  /** How many more hops the request may take. */
  readonly hops: number
  /** How many of those may lead away from the key, or replace a hop that failed. */
  readonly detours: number
  /** How long the sender will wait for the answer. */
  readonly withinMs: number
  readonly key: Key
  /** The record to store, or empty for a search. */
  readonly bytes: Uint8Array
}

export type MeshAnswer = t.UnionOf<typeof ANSWERS>

export type MeshMessage =
  MeshRequest | MeshAnswer | { readonly kind: 'ping' | 'pong'; readonly token: number }

export function isRequest(message: MeshMessage): message is MeshRequest {
  return 'lookup' in message
}

// ---- codecs

const token = t.u32
const hops = t.atMost(t.u8, MESH_HOPS_MAX)
const record = t.checked(t.rest, ({ length }) => length > 0 && length <= MESH_RECORD_BYTES_MAX)
const request = {
  token,
  lookup: bigU64,
  hops,
  detours: t.atMost(t.u8, MESH_DETOURS_MAX),
  withinMs: t.atMost(t.u16, MESH_PATH_TIMEOUT_MS),
  key: t.bytes(NODE_BYTES),
}
const search = { ...request, bytes: t.bytes(0) }

const ANSWERS = {
  nodes: { token, hops, nodes: t.list(t.bytes(NODE_BYTES), { max: MESH_NODES_MAX }) },
  record: { token, hops, bytes: record },
  providers: { token, hops, provided: t.list(t.sized(record), { max: MESH_PROVIDERS_MAX }) },
  stored: { token, hops, copies: t.u8 },
  refused: { token, reason: t.code(MESH_REFUSAL) },
}

const MESSAGE: t.Codec<MeshMessage> = t.union(
  {
    ping: { token },
    pong: { token },
    findNode: search,
    findValue: search,
    getProviders: search,
    store: { ...request, bytes: record },
    addProvider: { ...request, bytes: record },
    ...ANSWERS,
  },
  { numbers: MESH_FRAME },
)

export function encodeMesh(message: MeshMessage): Uint8Array<ArrayBuffer> {
  return t.encode(MESSAGE, message)
}

/** Byte fields are views of the input. Returns undefined if the message is malformed. */
export function tryDecodeMesh(bytes: Uint8Array): MeshMessage | undefined {
  return t.tryDecode(MESSAGE, bytes)
}

// ---- facts about the kinds of requests ----------------------------------------------------------

/** The answers that a neighbour may give to each kind of request. */
export const EXPECTED_ANSWERS: Readonly<Record<RequestKind, readonly MeshAnswer['kind'][]>> = {
  findNode: ['nodes', 'refused'],
  findValue: ['record', 'nodes', 'refused'],
  getProviders: ['providers', 'nodes', 'refused'],
  store: ['stored', 'refused'],
  addProvider: ['stored', 'refused'],
}

export function isPut(kind: RequestKind): boolean {
  return kind === 'store' || kind === 'addProvider'
}

export function toItemKind(kind: RequestKind): ItemKind {
  return kind === 'store' || kind === 'findValue' ? 'record' : 'provided'
}

/** Increments a hop count, up to the maximum that a message may carry. */
export function incrementHops(hops: number): number {
  return Math.min(MESH_HOPS_MAX, hops + 1)
}
