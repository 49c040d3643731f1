// The wire formats and hashes of a DAG. ../README.md describes the layouts.
//
// A vertex is signed and encoded like a proposal of the agreement. It names the DAG's own id in
// place of the agreement's id, so it cannot be replayed as a proposal, or in another DAG.

import { sha256 } from '@noble/hashes/sha2.js'
import { utf8 } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { fromBase64url, toBase64url } from '../../../core/base/formats/encoding.ts'
import { type Hash, SIZES, type SigningKey } from '../../../core/crypto/suite.ts'
import { type Crypto, isSignedFor, signProposal } from '../../agreement/crypto/signatures.ts'
import { decodeProposal, ignoreMalformed } from '../../agreement/crypto/wire.ts'
import type { SignedProposal } from '../../agreement/types.ts'
import { copyValue } from '../../agreement/values.ts'
import { APPENDS_MAX, BATCH_BYTES_MAX, PARENTS_MAX, TIPS_MAX } from '../limits.ts'

const TEXT = t.sized(t.text, t.u8)
/** The number of the newest checkpoint that the author knew, a dot, and the vertex's hash. */
const VERTEX_ID = t.checked(TEXT, (id) => /^\d{1,10}\.[\w-]{43}$/.test(id))
const HASH = t.base64url(SIZES.hash)
const BYTES = t.sized(t.rest, t.u32)
/** A batch cannot have more vertices than this, because each holds at least its author's key. */
const VERTICES_MAX = BATCH_BYTES_MAX / SIZES.signaturePublicKey

const APPEND_NONCE_BYTES = 10
const APPEND_ID_BYTES = 6 + APPEND_NONCE_BYTES
/** The time must stay below the largest that fits, so that a checkpoint can name a later one. */
const APPEND_ID_FIELDS = t.record({
  timeMs: t.checked(t.u48, (timeMs) => timeMs < 2 ** 48 - 1),
  nonce: t.bytes(APPEND_NONCE_BYTES),
})

/** Names one of an author's appends, and is the same in every attempt. */
export interface AppendId {
  /** What the application sees. */
  readonly text: string
  readonly timeMs: number
}

export const APPEND_ID = t.mapped(
  t.bytes(APPEND_ID_BYTES),
  (bytes): AppendId => ({
    text: toBase64url(bytes),
    timeMs: t.decode(APPEND_ID_FIELDS, bytes).timeMs,
  }),
  ({ text }) => fromBase64url(text) as Uint8Array,
)

/** `fill` writes the id's random part. */
export function createAppendId(
  timeMs: number,
  fill: (nonce: Uint8Array<ArrayBuffer>) => unknown,
): AppendId {
  const nonce = new Uint8Array(APPEND_NONCE_BYTES)
  fill(nonce)

  return { text: toBase64url(t.encode(APPEND_ID_FIELDS, { timeMs, nonce })), timeMs }
}

/** `value` is CBOR. */
const APPEND = t.record({ appendId: APPEND_ID, value: t.sized(t.rest, t.u16) })
export const APPEND_HEADER_BYTES = APPEND_ID_BYTES + 2

/** What an author signs. `parents` are earlier vertices that it knew of. */
export const CONTENT = t.record({
  parents: t.list(VERTEX_ID, { count: t.u8, max: PARENTS_MAX }),
  appends: t.checked(t.list(APPEND, { max: APPENDS_MAX }), ({ length }) => length > 0),
})

/**
 * Appends with their signature. `seen` is the number of the newest checkpoint that their author
 * knew, and `bytes` is the whole vertex as it is sent.
 */
export interface Vertex
  extends t.Infer<typeof CONTENT>,
    Pick<SignedProposal, 'seen' | 'timeMs' | 'bytes'> {
  readonly id: string
  readonly author: string
}

/** One change, and its place in the vertex that carries it. */
export interface Append extends t.Infer<typeof APPEND> {
  readonly vertex: Vertex
  readonly position: number
}

export const appendsOf = (vertex: Vertex): Append[] =>
  vertex.appends.map(({ appendId, value }, position) => ({ appendId, value, vertex, position }))

export const OUTCOMES = t.list(t.record({ appendId: APPEND_ID, isAccepted: t.flag }))
export const OUTCOME_BYTES = APPEND_ID_BYTES + 1

/** The encoded `OUTCOMES` of an author's appends that have become final with one checkpoint. */
const OUTCOME_GROUP = t.record({ checkpoint: t.u32, outcomes: BYTES })
export type OutcomeGroup = t.Infer<typeof OUTCOME_GROUP>

const AUTHOR_OUTCOMES = t.record({
  author: TEXT,
  /** An append with an earlier id may have become final without being listed. */
  forgottenBeforeMs: t.u48,
  /** Oldest first. */
  groups: t.list(OUTCOME_GROUP, { count: t.u32 }),
})
export type AuthorOutcomes = t.Infer<typeof AUTHOR_OUTCOMES>

/** All that a member needs in order to continue after a batch. */
export const CHECKPOINT = t.record({
  /** How many batches have been decided. */
  number: t.u32,
  /** Final vertices, remembered until they expire so that none is applied twice. */
  recent: t.list(VERTEX_ID, { count: t.u32 }),
  /** The outcomes of appends (see outcomes.ts), with the most recent author first. */
  authors: t.list(AUTHOR_OUTCOMES, { count: t.u32 }),
  /** The application's state, as a CBOR map. */
  data: BYTES,
})
export type Checkpoint = t.Infer<typeof CHECKPOINT>

/** An append is `declined` if it has lost a conflict, and `ignored` if it is invalid or a repeat. */
const RESULT = t.oneOf('accepted', 'declined', 'ignored')
/** A batch's vertices in their final order, each with the results of its appends. */
export const ORDER = t.list(t.record({ id: VERTEX_ID, results: t.list(RESULT, { count: t.u16 }) }))
/** The vertices of a batch that have no child in it. All others are their ancestors. */
const TIPS = t.list(VERTEX_ID, { max: TIPS_MAX })
/** What the agreement votes on: a batch's tips, and the hashes of its `ORDER` and `CHECKPOINT`. */
export const SUMMARY = t.record({
  checkpointNumber: t.u32,
  orderHash: HASH,
  checkpointHash: HASH,
  tips: TIPS,
})
/**
 * Proves that the append at this position of a vertex is final. The decision has the hash of the
 * order, which lists the vertex.
 */
export const PROOF = t.record({
  vertex: BYTES,
  position: t.u16,
  encodedOrder: BYTES,
  decisionProof: t.rest,
})

/** The `digest` of a `sync` message that asks for no particular batch. */
export const NO_BATCH = ''

export const MESSAGE = t.union({
  vertices: { vertices: t.list(BYTES, { max: VERTICES_MAX }) },
  /** Sent in place of a requested batch that the sender no longer has. */
  checkpoint: { checkpoint: CHECKPOINT },
  /** Requests vertices: those of one batch, or else those that are not final yet. */
  sync: {
    /**
     * - `fetch`: the sender lacks a proposed batch, or some vertices.
     * - `gossip`: the sender wants both sides to fetch what the other has.
     * - `behind`: the sender lacks a decided batch.
     * - `inquiry`: like `behind`, but the sender only wants to know whether we would answer.
     */
    reason: t.oneOf('fetch', 'gossip', 'behind', 'inquiry'),
    /** The sender's newest checkpoint. */
    checkpointNumber: t.u32,
    /** The hash of the wanted batch's `SUMMARY`, or `NO_BATCH`. */
    digest: TEXT,
    /** The vertices that the answer may leave out. */
    have: t.list(VERTEX_ID),
  },
  /** Answers an `inquiry`: the sender has what follows this checkpoint. */
  available: { checkpointNumber: t.u32 },
})
/** A message whose vertices have been verified. */
export type Message =
  | Exclude<t.Infer<typeof MESSAGE>, { kind: 'vertices' }>
  | { readonly kind: 'vertices'; readonly vertices: readonly Vertex[] }

export function encodeMessage(message: Message): Uint8Array {
  if (message.kind !== 'vertices') {
    return t.encode(MESSAGE, message)
  }

  return t.encode(MESSAGE, { ...message, vertices: message.vertices.map(({ bytes }) => bytes) })
}

export const computeDigest = (bytes: Uint8Array): string => toBase64url(sha256(bytes))

/** Returns a DAG's *scope*, the unique id that its vertices and messages name. */
export const deriveScope = (agreement: string, name: string): string =>
  computeDigest(utf8(`${agreement}/${name}`))

/** Decodes what a proposal carries. A hostile proposer may have put anything there. */
export const decodeValue = <Value>(codec: t.Codec<Value>, value: unknown): Value | undefined =>
  value instanceof Uint8Array ? t.tryDecode(codec, value) : undefined

/** Returns undefined if the content is malformed. */
function toVertex(signed: SignedProposal): Vertex | undefined {
  const { id: hash, proposer, seen, timeMs, bytes } = signed
  const encodedContent = copyValue(signed)
  const content = decodeValue(CONTENT, encodedContent)

  return content && { ...content, id: `${seen}.${hash}`, author: proposer, seen, timeMs, bytes }
}

export interface VertexDraft extends t.Infer<typeof CONTENT> {
  readonly scope: string
  readonly timeMs: number
  /** The number of the newest checkpoint that the author knows. */
  readonly seen: number
}

export async function signVertex(hash: Hash, key: SigningKey, draft: VertexDraft): Promise<Vertex> {
  const { scope, timeMs, seen, ...content } = draft
  const signed = await signProposal(hash, key, {
    agreement: scope,
    timeMs,
    seen,
    key: 'dag', // A proposal needs a key, but a vertex makes no use of it.
    value: t.encode(CONTENT, content),
  })

  return toVertex(signed) as Vertex
}

/**
 * Resolves to undefined if the vertex is malformed or forged. `known` holds vertices whose
 * signatures have already been verified.
 */
export async function checkVertex(
  crypto: Crypto,
  scope: string,
  bytes: Uint8Array,
  known?: ReadonlyMap<string, Vertex>,
): Promise<Vertex | undefined> {
  const signed = await decodeProposal(crypto.hash, bytes).catch(ignoreMalformed)
  const vertex = signed && toVertex(signed)
  if (signed === undefined || vertex === undefined) {
    return undefined
  }

  const isAuthentic = known?.has(vertex.id) || (await isSignedFor(crypto, scope, signed))
  return isAuthentic ? vertex : undefined
}
