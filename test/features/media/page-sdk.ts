// Adds calls to the SDK of test pages.

import { openCall } from '../../../client/calls.ts'

declare global {
  interface PageFeatures {
    readonly openCall: typeof openCall
  }
}

export { openCall }
