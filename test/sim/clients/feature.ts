// How a feature takes part in the simulation of whole clients. The tests of the core may use no feature, so each feature that wants to be
// simulated exports a `feature` from `client-simulation.ts` in its own folder of tests, and the simulation finds it there.

import type { Random } from '../random.ts'
import type { Client } from './application.ts'
import type { Unmet } from './contract.ts'
import type { Faults } from './faults.ts'
import type { Stage } from './realm.ts'

export interface SimulatedFeature {
  /** The text of a module that is bundled with the product. It exports what `begin` needs, and adds to `routes` and `objects`. */
  readonly entry: string
  /** Returns undefined if the feature is not used in this schedule. */
  begin(product: unknown, stage: Stage, faults: Faults, random: Random): FeatureWorkload | undefined
}

export interface FeatureWorkload {
  /** Called in the page of a client, when `connect` has resolved. */
  connected(client: Client): void
  /** Makes the client do something random. Called in its page. */
  act(client: Client): void
  /** Returns the first eventual guarantee that does not hold yet. */
  unmet(): Unmet | undefined
}
