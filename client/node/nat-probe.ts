// Observes a Node peer's NAT, both to report its type and to predict its ports.
// protocol/node/port-prediction.ts explains the prediction.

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
  #observation: NatObservation | undefined

  /** The distance between the ports that the NAT assigns, or undefined if they have no pattern. */
  get portStep(): number | undefined {
    return findPortStep(this.#observation?.mapped ?? [])
  }

  /** Rejects if the type stays unknown and a server's name could not be resolved. */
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
   * they cannot be predicted. Every connection from our network uses up one of the NAT's ports, so
   * each prediction needs a fresh STUN observation. We skip it if we already know that the NAT is
   * not symmetric and that its ports follow no pattern.
   */
  async predict(stunUrls: readonly string[], isOfferer: boolean): Promise<string[]> {
    const mayBeSymmetric = this.#observation === undefined || this.#observation.nat === 'symmetric'
    const mayBePredictable = mayBeSymmetric || this.portStep !== undefined
    if (stunUrls.length === 0 || !mayBePredictable) {
      return []
    }

    const observed = await withDeadline(
      observeNat(stunUrls),
      PREDICTION_TIMEOUT_MS,
      () => undefined,
    )

    return predictedCandidates(observed?.mapped ?? [], isOfferer)
  }
}
