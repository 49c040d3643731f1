// Adds mail histories to `team.sdk` in the simulator.

export { openMailHistory } from '../../../client/experimental/mail-history/index.ts'

declare global {
  interface TeamFeatures {
    readonly openMailHistory: typeof import('../../../client/experimental/mail-history/index.ts').openMailHistory
  }
}
