// Adds agreements and DAGs to the SDK of test pages.

import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openDag } from '../../../client/features/dag/index.ts'

declare global {
  interface PageFeatures {
    readonly openAgreement: typeof openAgreement
    readonly openDag: typeof openDag
  }
}

export { openAgreement, openDag }
