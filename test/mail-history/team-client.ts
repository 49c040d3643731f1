// Adds mail histories to `team.sdk` in the simulator.

export { openMailHistory } from '../../client/mail-history/index.ts'

declare global {
  interface TeamFeatures {
    readonly openMailHistory: typeof import('../../client/mail-history/index.ts').openMailHistory
  }
}
