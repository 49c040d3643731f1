// Starts a client for a test. It fails over and has the features of test/features.ts, unless the
// test passes its own `features`.

import {
  type ClientOptions,
  createClient,
  type LoggedInWaypost,
  type ReadyWaypost,
  type Waypost,
} from '../../../client/index.ts'
import * as allFeatures from '../../features.ts'
import { firstAttempt } from './first-attempt.ts'

export interface ConnectOptions extends Omit<ClientOptions, 'edge'> {
  /** The functions that switch features on, such as `openMail`. */
  readonly features?: readonly ((waypost: Waypost) => unknown)[]
}

type Edge = ClientOptions['edge']

/** Returns the client at once, as `createClient` does. */
export function createTestClient(
  edge: Edge,
  { features, ...options }: ConnectOptions = {},
): Waypost {
  const waypost = createClient({ edge: features === undefined ? [edge].flat() : edge, ...options })
  for (const enable of features ?? Object.values(allFeatures)) {
    enable(waypost)
  }

  return waypost
}

/** Resolves once the client is ready, and rejects if its first attempt to start fails. */
export function connect(
  edge: Edge,
  options: ConnectOptions & Required<Pick<ConnectOptions, 'auth'>>,
): Promise<LoggedInWaypost>
export function connect(edge: Edge, options?: ConnectOptions): Promise<ReadyWaypost>
export async function connect(edge: Edge, options?: ConnectOptions): Promise<ReadyWaypost> {
  return firstAttempt(createTestClient(edge, options))
}
