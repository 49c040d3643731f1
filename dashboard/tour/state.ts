// What `npm run demo` sends to the dashboard while it gives its tour.

export type Tier = 'server' | 'desktop' | 'phone'

export interface TourPeer {
  readonly id: string
  readonly name: string
  readonly tier?: Tier
}

export interface TourStep {
  readonly title: string
  readonly story: string
  /** The network that the graph shows for this step, unless it is the default one. */
  readonly network?: string | undefined
  state: 'waiting' | 'running' | 'passed'
  /** The statements that have been checked so far. */
  readonly checks: string[]
  /** The check that the step is waiting for. */
  pending?: { readonly statement: string; readonly done: number; readonly total: number }
  /** The names of the peers that the step is about. */
  highlighted: readonly string[]
  /** The names of the peers that a message has passed, in order. */
  route?: readonly string[]
}

export interface TourState {
  readonly steps: readonly TourStep[]
  readonly peers: readonly TourPeer[]
}
