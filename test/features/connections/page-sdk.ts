// The exports of `waypost/connections` that test pages can use through their global `sdk`.

import type * as Connections from '../../../client/features/connections/index.ts'

export { configure, hold, joinOverlay } from '../../../client/features/connections/index.ts'

declare global {
  interface PageFeatures extends Pick<typeof Connections, 'configure' | 'hold' | 'joinOverlay'> {}
}
