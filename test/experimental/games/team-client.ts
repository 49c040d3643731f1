// Adds games to `team.sdk` in the simulator.

export { joinGame } from '../../../client/experimental/games/index.ts'

declare global {
  interface TeamFeatures {
    readonly joinGame: typeof import('../../../client/experimental/games/index.ts').joinGame
  }
}
