// Re-signs simulated decisions with real ML-DSA keys, and compares the two verifiers on the
// resulting proofs.

import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { toDecision } from '../../../client/features/agreement/decisions.ts'
import { verifyDecision } from '../../../client/features/agreement/index.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { SigningKey } from '../../../protocol/core/crypto/suite.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { signBallot, signProposal } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { Epoch } from '../../../protocol/features/agreement/epoch.ts'
import { sortPeers } from '../../../protocol/features/agreement/peer-order.ts'
import type {
  Ballot,
  Certificate,
  SignedProposal,
} from '../../../protocol/features/agreement/types.ts'
import { encodeValue } from '../../../protocol/features/agreement/values.ts'
import { verifyProof } from './second-verifier.ts'
import { attacked } from './simulation/scenarios.ts'
import { EDGE_KEY, type World } from './simulation/world.ts'

const suite = await openSuite()
const keys = new Map<string, SigningKey>()
const ids = new Map<string, string>()

/** Derives a real key from the name, and resolves to its peer id. */
export async function realId(name: string): Promise<string> {
  if (!ids.has(name)) {
    const { id, key } = await identityFromSeed(suite, await suite.hash.sha256(utf8(name)))
    ids.set(name, peerIdText(id))
    keys.set(peerIdText(id), key)
  }

  return ids.get(name) as string
}

/**
 * Creates a proposal with a real signature. `proposer` and any list of members are given as names
 * rather than peer ids.
 */
export async function realProposal(
  agreement: string,
  proposal: Pick<SignedProposal, 'proposer' | 'key' | 'value' | 'seen' | 'validators'>,
): Promise<SignedProposal> {
  let { value } = proposal
  if (proposal.key === 'members' || proposal.key === 'founding') {
    const peers = await Promise.all((value as string[]).map(realId))
    value = [...peers.splice(0, proposal.key === 'founding' ? 1 : 0), ...sortPeers(peers)]
  }

  return signProposal(suite.hash, keys.get(await realId(proposal.proposer)) as SigningKey, {
    ...proposal,
    agreement,
    timeMs: 0,
    value,
    validators: sortPeers(await Promise.all((proposal.validators ?? []).map(realId))),
  })
}

export const realFounding = (
  members: readonly string[],
  validators: readonly string[] = [],
): Promise<SignedProposal> =>
  realProposal('A'.repeat(43), {
    proposer: members[0] as string,
    seen: 0,
    key: 'founding',
    value: [EDGE_KEY, ...members],
    validators,
  })

export async function certify(
  epoch: Epoch,
  header: Omit<Ballot, 'proposal'>,
  proposal: SignedProposal,
  signers: readonly string[],
): Promise<Certificate> {
  const sign = (signer: string) =>
    signBallot(keys.get(signer) as SigningKey, proposal.agreement, epoch, {
      ...header,
      proposal: proposal.id,
    })

  const votes = await Promise.all(
    signers.map(async (signer) => ({ signer, keyAndSignature: await sign(signer) })),
  )
  return { ...header, kind: 'certificate', proposal, votes }
}

/**
 * Returns a proof for each simulated decision, using the same rounds and signers as the simulation.
 */
async function proofsOf(world: World): Promise<{ id: string; proof: Uint8Array }[]> {
  const founding = await realFounding((world.founding.value as string[]).slice(1))
  const all: Certificate[] = []
  let epoch = new Epoch(founding)

  for (const decision of world.decisions) {
    const proposal = await realProposal(founding.id, decision.proposal)
    const signers = await Promise.all(decision.votes.map(({ signer }) => realId(signer)))
    all.push(await certify(epoch, decision, proposal, signers))

    if (proposal.key === 'members') {
      epoch = new Epoch(proposal)
    }
  }

  return all.map((each) => ({ id: founding.id, proof: toDecision(founding, all, each).proof }))
}

export async function simulatedProofs(members: number, decisions: number, seed: number) {
  const worlds: World[] = []
  attacked({
    members,
    hostile: Math.floor(members / 5),
    decisions,
    seed,
    ended: (world) => worlds.push(world),
  })

  const proofs: Awaited<ReturnType<typeof proofsOf>> = []
  for (const world of worlds) {
    proofs.push(...(await proofsOf(world)))
  }

  return proofs
}

export async function verdictOn(
  proof: Uint8Array,
  id: string,
): Promise<'valid' | 'invalid' | 'disputed'> {
  const [ours, second] = await Promise.all([
    verifyDecision(proof, id).catch((error) =>
      error instanceof WaypostError ? undefined : Promise.reject(error),
    ),
    verifyProof(proof, id),
  ])

  if (ours === undefined || second === undefined) {
    return ours === second ? 'invalid' : 'disputed'
  }

  const isSame =
    ours.number === second.number &&
    ours.key === second.key &&
    second.value.equals(encodeValue(ours.key, ours.value))

  return isSame ? 'valid' : 'disputed'
}

export function withChangedBit(proof: Uint8Array, bit: number): Uint8Array {
  const changed = proof.slice()
  changed[bit >> 3] = (proof[bit >> 3] as number) ^ (1 << (bit & 7))
  return changed
}
