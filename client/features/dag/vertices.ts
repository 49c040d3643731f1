// Converts the appends of a DAG into the objects that the application sees, and makes and verifies
// the proofs that they are final.
//
// A proof has three parts: the append's vertex, the ordered list of the vertices that became final
// with it, and the proof of the agreement's decision, which contains the hash of that list.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { Batch } from '../../../protocol/features/dag/batch.ts'
import * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import { openSuite } from '../../host/index.ts'
import { type Decision, verifyDecision } from '../agreement/index.ts'
import type { FinalVertex, VerifiedVertex, Vertex } from './api.ts'

/** Returns the key under which the agreement decides the batches of a DAG. */
export const agreementKey = (name: string): string => `waypost/dag/${name}`

export function parseAppendId(id: unknown): wire.AppendId {
  const bytes = typeof id === 'string' ? fromBase64url(id) : undefined
  const parsed = bytes && t.tryDecode(wire.APPEND_ID, bytes)
  if (parsed === undefined) {
    throw new TypeError('append: id must be the `id` of an earlier append')
  }

  return parsed
}

/** The result shares nothing with our own vertex, so the application cannot damage that. */
export function toPublicVertex({ appendId, value, vertex }: wire.Append): Vertex {
  return {
    id: appendId.text,
    vertexId: vertex.id,
    parents: [...vertex.parents],
    author: vertex.author,
    value: decodeCbor(value)[0],
    time: new Date(vertex.timeMs),
  }
}

/** Returns where the appends of a batch are, in their final order, and without the ignored ones. */
function listFinalPlaces(order: t.Infer<typeof wire.ORDER>) {
  return order.flatMap(({ id, results }) =>
    results.flatMap((result, position) =>
      result === 'ignored' ? [] : { id, position, isAccepted: result === 'accepted' },
    ),
  )
}

export function toFinalVertices(batch: Batch, decision: Decision): FinalVertex[] {
  const { number, vertices, order: encodedOrder } = batch
  const appendsById = new Map(vertices.map((vertex) => [vertex.id, wire.appendsOf(vertex)]))
  const places = listFinalPlaces(t.decode(wire.ORDER, encodedOrder))

  return places.map(({ id, position, isAccepted }, index) => {
    const append = appendsById.get(id)?.[position] as wire.Append
    return {
      ...toPublicVertex(append),
      checkpoint: number,
      index,
      isAccepted,
      get proof() {
        const vertex = append.vertex.bytes
        const parts = { vertex, position, encodedOrder, decisionProof: decision.proof }
        return t.encode(wire.PROOF, parts).slice()
      },
    }
  })
}

/**
 * Verifies offline that an append is final in the named DAG of the agreement with this id. Check
 * `isAccepted` to see whether it took effect.
 *
 * @throws {WaypostError} `unverified` if the proof is invalid.
 * @example
 * const { author, value, isAccepted } = await verifyVertex(vertex.proof, agreement.id, 'seats')
 */
export async function verifyVertex<Value = unknown>(
  proof: Uint8Array,
  id: string,
  name: string,
): Promise<VerifiedVertex<Value>> {
  if (!(proof instanceof Uint8Array)) {
    throw new TypeError('verifyVertex: the proof must be a Uint8Array')
  }

  const invalidProof = () =>
    new WaypostError('unverified', 'the proof is not valid for this DAG', {
      hint: 'Check that the proof is complete, and belongs to this DAG.',
    })

  const parts = t.tryDecode(wire.PROOF, proof.slice())
  if (parts === undefined) {
    throw invalidProof()
  }

  const decision = await verifyDecision(parts.decisionProof, id)
  if (decision.key !== agreementKey(name)) {
    throw invalidProof()
  }

  const summary = wire.decodeValue(wire.SUMMARY, decision.value)
  if (summary === undefined || summary.orderHash !== wire.computeDigest(parts.encodedOrder)) {
    throw invalidProof()
  }

  const vertex = await wire.checkVertex(await openSuite(), wire.deriveScope(id, name), parts.vertex)
  if (vertex === undefined) {
    throw invalidProof()
  }

  const places = listFinalPlaces(t.tryDecode(wire.ORDER, parts.encodedOrder) ?? [])
  const index = places.findIndex(
    ({ id, position }) => id === vertex.id && position === parts.position,
  )
  const place = places[index]
  const append = wire.appendsOf(vertex)[parts.position]
  if (place === undefined || append === undefined) {
    throw invalidProof()
  }

  const position = { isAccepted: place.isAccepted, checkpoint: summary.checkpointNumber, index }
  return { ...toPublicVertex(append), ...position } as VerifiedVertex<Value>
}
