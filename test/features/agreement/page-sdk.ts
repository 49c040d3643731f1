// Adds agreements to the SDK of test pages.

import { openAgreement } from '../../../client/features/agreement/index.ts'

declare global {
  interface PageFeatures {
    readonly openAgreement: typeof openAgreement
  }
}

export { openAgreement }
