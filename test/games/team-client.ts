// Adds games to `team.sdk` in the simulator.

export { joinGame } from '../../client/games/index.ts'

declare global {
  interface TeamFeatures {
    readonly joinGame: typeof import('../../client/games/index.ts').joinGame
  }
}
