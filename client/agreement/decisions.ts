
import { encodeProof } from '../../protocol/agreement/crypto/signatures.ts'
import { copyOfValue } from '../../protocol/agreement/crypto/wire.ts'
import type { Certificate, Vertex } from '../../protocol/agreement/types.ts'
import type { Decision, Proposal } from './api.ts'

export function proposalOf(vertex: Vertex): Proposal {
  const { id, key, proposer, timeMs } = vertex
  return { id, key, value: copyOfValue(vertex), proposer, time: new Date(timeMs) }
}

/**
 * Converts a certificate into the application's view of a decision. `all` holds every certificate, ordered by
 * number.
 */
export function decisionOf(
  founding: Vertex,
  all: readonly Certificate[],
  certificate: Certificate,
): Decision {
  const { number, vertex } = certificate
  const proofSince = (id: string) => {
    const changes = all.filter((each) => each.number < number && each.vertex.key === 'members')
    const at = changes.findIndex((each) => each.vertex.id === id)
    if (at < 0 && id !== founding.id)
      throw new RangeError(
        'proofSince: expected the id of the agreement, or of an earlier `members` decision',
      )
    return encodeProof(changes[at]?.vertex ?? founding, [...changes.slice(at + 1), certificate])
  }
  return {
    ...proposalOf(vertex),
    number,
    proofSince,
    get proof() {
      return proofSince(founding.id)
    },
  }
}
