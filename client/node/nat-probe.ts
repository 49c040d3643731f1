// Observes a Node peer's NAT, both to report its type and to predict its ports.
//
// A *symmetric* NAT assigns a new public port for every destination, so the port that a STUN server
// sees is useless to a peer. If the ports follow a pattern, we can offer the next ones instead
// (protocol/node/port-prediction.ts).

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { NatType } from '../../protocol/core/webrtc/paths/nat.ts'
import { findPortStep, predictedCandidates } from '../../protocol/node/port-prediction.ts'
import { type NatObservation, observeNat } from '../core/internals.ts'

/**
 * ICE waits at most this long for a prediction, which leaves time to repeat a lost STUN request
 * once.
 */
const PREDICTION_TIMEOUT_MS = 1_000

export class NatProbe {
  /** The result of the last `detect`. */
  #observation: NatObservation | undefined

  /** The distance between the ports that the NAT assigns, or undefined if they have no pattern. */
  get portStep(): number | undefined {
    const publicAddresses = this.#observation?.mapped ?? []
    return findPortStep(publicAddresses)
  }

  /**
   * Asks the STUN servers for the NAT's type. Rejects if the type stays unknown and a server's name
   * could not be resolved.
   */
  async detect(stunUrls: readonly string[]): Promise<NatType> {
    this.#observation = await observeNat(stunUrls)

    const { nat, lookupErrors } = this.#observation
    if (nat === 'unknown' && lookupErrors.length > 0) {
      throw lookupErrors[0]
    }

    return nat
  }

  /**
   * Resolves to ICE candidates for the ports that our NAT will probably assign next, or to none if
   * they cannot be predicted. The two peers must try the ports in different orders, and
   * `isOfferer` selects ours.
   */
  async predict(stunUrls: readonly string[], isOfferer: boolean): Promise<string[]> {
    if (stunUrls.length === 0 || !this.#isWorthPredicting()) {
      return []
    }

    // Every connection from our network uses up a port, so we need a fresh observation.
    const observed = await withDeadline(
      observeNat(stunUrls),
      PREDICTION_TIMEOUT_MS,
      () => undefined,
    )

    const publicAddresses = observed?.mapped ?? []
    return predictedCandidates(publicAddresses, isOfferer)
  }

  #isWorthPredicting(): boolean {
    // Until we know the NAT, it may be symmetric.
    if (this.#observation === undefined) {
      return true
    }

    return this.#observation.nat === 'symmetric' || this.portStep !== undefined
  }
}
