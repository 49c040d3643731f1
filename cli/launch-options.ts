// The options with which `waypost/test` and `waypost dev --cloud` start an edge on this machine.

import type { CloudOptions, Vars } from '../protocol/testing/controls.ts'
import type { EdgeBuild } from './edge-build.ts'

/** How an edge is configured and observed, wherever it runs. */
export interface EdgeOptions {
  /** Settings and secrets, in addition to the defaults. */
  readonly vars?: Vars
  /**
   * Turns on the production-like mode: several isolates, client addresses, latency and the Free
   * plan's limits.
   */
  readonly cloud?: boolean | CloudOptions
  /** Receives each line that the edge logs. By default, they go to the terminal. */
  readonly onLog?: (line: string) => void
  /**
   * Receives what a Tail Worker would: one event per invocation, with request headers redacted as
   * on Cloudflare.
   */
  readonly onTail?: (event: Readonly<Record<string, unknown>>) => void
}

/** The options of `startEdge()` in `waypost/test`. They add what to run, and where. */
export interface LaunchOptions extends EdgeOptions {
  /** The build to run. Defaults to the edge that ships with this package. */
  readonly build?: EdgeBuild
  /** The port to listen on. Defaults to any free port. */
  readonly port?: number
  /** Where objects are stored. Default: a temporary folder. */
  readonly stateFolder?: string
}
