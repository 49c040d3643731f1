// The formats, hashes and signatures of a DAG. ../README.md describes the layouts.

import { sha256 } from '@noble/hashes/sha2.js'
import { VALUE_BYTES_MAX } from '../../agreement/limits.ts'
import { concat, Reader, utf8 } from '../../core/base/bytes.ts'
import { decodeCbor } from '../../core/base/cbor.ts'
import * as t from '../../core/base/codec.ts'
import { fromBase64url, toBase64url } from '../../core/base/encoding.ts'
import { SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { peerIdOf } from '../../core/identity/keys.ts'
import { peerIdText } from '../../core/identity/peer-id.ts'
import { PARENTS_MAX, TIPS_MAX } from '../limits.ts'

const SIGNED_BYTES = SIZES.signaturePublicKey + SIZES.signature
const CONTEXT = utf8('waypost/1 dag')

/** An id is the vertex's `seen` followed by its hash, so a reference alone tells whether the vertex has expired. */
const ID = t.base64url(4 + SIZES.hash)
const HASH = t.base64url(SIZES.hash)
const BYTES = t.sized(t.rest, t.u32)

export const digestOf = (bytes: Uint8Array): string => toBase64url(sha256(bytes))
export const seenOf = (id: string): number => new Reader(fromBase64url(id.slice(0, 8)) as Uint8Array).u32()

const DRAFT = t.record({
  /** The number of the newest checkpoint that the author had. */
  seen: t.u32,
  timeMs: t.u48,
  parents: t.list(ID, { count: t.u8, max: PARENTS_MAX }),
  value: t.checked(
    t.sized(t.rest, t.atMost(t.u16, VALUE_BYTES_MAX)),
    (cbor) => decodeCbor(cbor).length === 1,
  ),
})
export type Draft = t.Infer<typeof DRAFT>

export interface Vertex extends Draft {
  readonly id: string
  readonly author: string
  readonly bytes: Uint8Array
}

/** All that a member needs in order to continue after a decision. `recent` lists the final vertices that have not expired yet. */
export const CHECKPOINT = t.record({ number: t.u32, recent: t.list(ID, { count: t.u32 }), data: BYTES })
export type Checkpoint = t.Infer<typeof CHECKPOINT>

/** The vertices of one decision, in their final order. */
export const ORDER = t.list(t.record({ id: ID, isAccepted: t.flag }))
/** The value on which the agreement decides. It holds the tips, and the hashes of the order and the checkpoint that follow from them. */
export const SUMMARY = t.record({
  number: t.u32,
  order: HASH,
  checkpoint: HASH,
  tips: t.list(ID, { max: TIPS_MAX }),
})
export const PROOF = t.record({ vertex: BYTES, order: BYTES, decision: t.rest })

export const MESSAGE = t.union({
  vertices: { vertices: t.list(BYTES) },
  checkpoint: { checkpoint: t.rest },
  /** Requests the vertices that are not in `have`: those of the batch with this digest, or else pending ones. */
  sync: {
    number: t.u32,
    reason: t.oneOf('gossip', 'reply', 'vote', 'behind'),
    batch: t.sized(t.text, t.u8),
    have: t.list(ID),
  },
})
/** A message whose vertices have been verified. */
export type Message =
  | Exclude<t.Infer<typeof MESSAGE>, { kind: 'vertices' }>
  | { readonly kind: 'vertices'; readonly vertices: readonly Vertex[] }

export function encodeMessage(message: Message): Uint8Array {
  if (message.kind !== 'vertices') return t.encode(MESSAGE, message)
  return t.encode(MESSAGE, { ...message, vertices: message.vertices.map(({ bytes }) => bytes) })
}

/** Every signature covers this hash, so that a vertex cannot be replayed in another DAG. */
export const scopeOf = (agreement: string, name: string): Uint8Array => sha256(utf8(`${agreement}/${name}`))

export const idOf = (bytes: Uint8Array): string => toBase64url(concat([bytes.subarray(0, 4), sha256(bytes)]))

export async function signVertex(
  scope: Uint8Array,
  self: { readonly id: string; readonly key: SigningKey },
  draft: Draft,
): Promise<Vertex> {
  const body = t.encode(DRAFT, draft)
  const bytes = concat([body, self.key.publicKey, await self.key.sign(CONTEXT, concat([scope, body]))])
  return { ...draft, id: idOf(bytes), author: self.id, bytes }
}

/** Resolves to undefined if the vertex is malformed or forged. It is copied, so that it does not keep a large message in memory. */
export async function checkVertex(
  { hash, signatures }: Pick<Suite, 'hash' | 'signatures'>,
  scope: Uint8Array,
  source: Uint8Array,
): Promise<Vertex | undefined> {
  const bytes = source.slice()
  const body = bytes.subarray(0, -SIGNED_BYTES)
  const key = bytes.subarray(-SIGNED_BYTES, -SIZES.signature)
  const draft = t.tryDecode(DRAFT, body)
  if (
    !draft ||
    !(await signatures.verify(key, CONTEXT, concat([scope, body]), bytes.subarray(-SIZES.signature)))
  )
    return undefined
  return { ...draft, id: idOf(bytes), author: peerIdText(await peerIdOf(hash, key)), bytes }
}
