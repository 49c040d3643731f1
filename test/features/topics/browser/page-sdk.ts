// Exposes `openTopic` to test pages.

import { openTopic } from '../../../../client/features/topics/index.ts'

declare global {
  interface PageFeatures {
    readonly openTopic: typeof openTopic
  }
}

export { openTopic }
