// Adds the example feature to `team.sdk` in the simulator.

export { openRollCall } from './roll-call/index.ts'

declare global {
  interface TeamFeatures {
    readonly openRollCall: typeof import('./roll-call/index.ts').openRollCall
  }
}
