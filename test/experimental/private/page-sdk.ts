// Adds private routes to the SDK of test pages.

import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'

declare global {
  interface PageFeatures {
    readonly openPrivateRoutes: typeof openPrivateRoutes
  }
}

export { openPrivateRoutes }
