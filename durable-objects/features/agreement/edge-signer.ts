// Signs on behalf of the edge, with a key that belongs to one agreement.

import type { SigningKey } from '../../../protocol/core/crypto/suite.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { signBallot, signProposal } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { StateTree } from '../../../protocol/features/agreement/crypto/state-tree.ts'
import type { Draft } from '../../../protocol/features/agreement/crypto/wire.ts'
import { Epoch } from '../../../protocol/features/agreement/epoch.ts'
import {
  type Ballot,
  type Certificate,
  EDGE_ROUND,
  type SignedProposal,
  type Vote,
} from '../../../protocol/features/agreement/types.ts'
import { suite } from '../../core/native-suite.ts'

export class EdgeSigner {
  readonly id: PeerId
  readonly #key: SigningKey

  static async fromSeed(seed: Uint8Array): Promise<EdgeSigner> {
    const { id, key } = await identityFromSeed(suite, seed)
    return new EdgeSigner(peerIdText(id), key)
  }

  private constructor(id: PeerId, key: SigningKey) {
    this.id = id
    this.#key = key
  }

  signProposal(draft: Omit<Draft, 'timeMs'>): Promise<SignedProposal> {
    return signProposal(suite.hash, this.#key, { ...draft, timeMs: Date.now() })
  }

  /**
   * Signs one step of a vote. `founding` is the proposal that created the agreement. The edge is a
   * member only in that first list, so a vote of its own counts under no other.
   */
  async signBallot(founding: SignedProposal, ballot: Ballot): Promise<Vote> {
    const keyAndSignature = await signBallot(this.#key, founding.id, new Epoch(founding), ballot)
    return { kind: 'vote', ...ballot, signer: this.id, keyAndSignature }
  }

  /**
   * Certifies the first decision with the edge's signature alone. That is valid only in a network's
   * agreement, where the edge is the sole founding member.
   */
  async certifyFirst(founding: SignedProposal, proposal: SignedProposal): Promise<Certificate> {
    const state = new StateTree().with(1, proposal.id).digest
    const step = { phase: 'commit', number: 1, round: EDGE_ROUND, state } as const
    const vote = await this.signBallot(founding, { ...step, proposal: proposal.id })

    return { kind: 'certificate', ...step, proposal, votes: [vote] }
  }
}
