// The interface through which a feature takes part in the whole-client simulation. The core's tests
// may not import features, so each simulated feature exports a `feature` from
// `client-simulation.ts` in its own test folder, and the simulation finds it there.

import type { Random } from '../random.ts'
import type { Client } from './application.ts'
import type { Unmet } from './contract.ts'
import type { Faults } from './faults.ts'
import type { Stage } from './platform/realm.ts'

export interface SimulatedFeature {
  /**
   * The modules to bundle with the product, as paths from the repository's root. `begin` gets their
   * exports. One of them adds the feature to the `routes` and `objects` of entries/core.edge.ts.
   */
  readonly entries: readonly string[]
  /** Returns undefined if the feature is not used in this schedule. */
  begin(product: unknown, stage: Stage, faults: Faults, random: Random): FeatureWorkload | undefined
}

export interface FeatureWorkload {
  /** Called in a client's page once `connect` has resolved. */
  connected(client: Client): void
  /** Makes the client perform a random action. Called in the client's page. */
  act(client: Client): void
  /** Returns the first eventual guarantee that does not hold yet. */
  unmet(): Unmet | undefined
}
