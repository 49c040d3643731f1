// Adds compute and the small model to the SDK of test pages.

import { openCompute } from '../../../client/features/compute/index.ts'
import { accuracyOf, Learner } from './model.ts'

declare global {
  interface PageFeatures {
    readonly openCompute: typeof openCompute
    readonly Learner: typeof Learner
    readonly accuracyOf: typeof accuracyOf
  }
}

export { accuracyOf, Learner, openCompute }
