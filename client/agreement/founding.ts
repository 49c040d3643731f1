// Founds an agreement, or checks the one that the edge presents. The *founding vertex* is the
// signed record with which an agreement begins. Its value lists the edge's id and then the first
// members.

import { signVertex } from '../../protocol/agreement/crypto/signatures.ts'
import { Epoch } from '../../protocol/agreement/ledger.ts'
import type { Vertex } from '../../protocol/agreement/types.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { FeatureHost } from '../core/index.ts'
import type { AgreementOptions } from './api.ts'
import { areExactly, type ResolvedMembership } from './members.ts'

/** `room` is the hash of the room's name, and `edge` the id of the edge's key. */
export function signFounding(
  { suite, self }: FeatureHost,
  { room, edge }: { readonly room: string; readonly edge: string },
  membership: ResolvedMembership,
): Promise<Vertex> {
  return signVertex(suite.hash, self.key, {
    ...membership,
    agreement: room,
    timeMs: Date.now(),
    seen: 0,
    key: 'founding',
    value: [edge, ...membership.value],
  })
}

/**
 * Checks that the agreement was founded with the expected members and validators. If a stranger had
 * founded it as its only validator, that stranger could still forge proofs after adding the
 * expected ones.
 */
export async function hasFirstMembers(
  { waypost }: FeatureHost,
  founding: Vertex,
  { members, validators }: AgreementOptions,
): Promise<boolean> {
  if (members === undefined) {
    return true
  }

  const first = new Epoch(founding)
  return (
    (await areExactly(waypost, members, first.members)) &&
    areExactly(waypost, validators ?? members, first.validators)
  )
}

export function isFoundedByEdge({ proposer, value }: Vertex): boolean {
  const [edge] = value as string[]
  return proposer === edge
}

export function unexpectedAgreementError(found: 'a different' | 'no', room: string): WaypostError {
  const problem = `the edge has ${found} agreement for '${room}'`
  return new WaypostError('unverified', problem, {
    hint: 'Check `id`, `members` and `validators`. If they are correct, a stranger founded the agreement first, it was deleted, or the edge is misbehaving.',
  })
}
