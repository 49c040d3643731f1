// The code shared by client processes and pages. Both hold clients and execute the cluster's
// commands.

import { createIdentitySecret, createToken } from '../../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import type { ConnectOptions } from '../../support/clients/connect.ts'
import type { ClientName, Event } from '../history/events.ts'
import { type DirectLinkState, directLinks } from './direct-links.ts'
import { Workload, type WorkloadOptions } from './workload.ts'

/**
 * The kind of direct links that a client can open. A `relay` client opens none, and a `browser`
 * client uses WebRTC in Chromium.
 */
export type Transport = 'relay' | 'tcp' | 'webrtc' | 'browser'

export interface ClientOptions extends WorkloadOptions {
  readonly transport: Transport
  /** The name of a persistent identity, and in Node the folder that stores it. */
  readonly identity: { readonly name: string; readonly directory: string } | undefined
  /** Set if the edge requires tokens. */
  readonly tokenSecret: string | undefined
}

/** The faults that are injected inside a host. */
export interface Conditions {
  readonly clockOffsetMs: number
  readonly isTokenServerDown: boolean
  readonly directLinks: DirectLinkState
}

export const NORMAL_CONDITIONS: Conditions = {
  clockOffsetMs: 0,
  isTokenServerDown: false,
  directLinks: 'open',
}

/** The lifetime is short so that tokens expire during outages. */
const TOKEN_LIFETIME_MS = 20_000

const LAG_CHECK_MS = 250

const realNow = Date.now

type Connect = (
  options: ClientOptions,
  login: Pick<ConnectOptions, 'token' | 'identity'>,
) => Promise<ReadyWaypost>

export class Host {
  readonly #connect: Connect
  readonly #record: (event: Event) => void
  readonly #clients = new Map<ClientName, Workload>()
  #conditions = NORMAL_CONDITIONS

  constructor(connect: Connect, record: (event: Event) => void) {
    this.#connect = connect
    this.#record = record
    this.#watchLag()

    // Only the wall clock is wrong. Timers and `performance.now()` are unaffected, as when a user
    // sets the clock.
    Date.now = () => realNow() + this.#conditions.clockOffsetMs
    globalThis.Date = new Proxy(Date, {
      construct: (RealDate, args) =>
        Reflect.construct(RealDate, args.length > 0 ? args : [Date.now()]),
    })
  }

  setConditions(conditions: Conditions): void {
    this.#conditions = conditions
    directLinks.set(conditions.directLinks)
  }

  async start(options: ClientOptions): Promise<void> {
    const { name, tokenSecret, identity, hasLogin } = options
    const userId = identity?.name ?? name
    const token = async () => {
      if (this.#conditions.isTokenServerDown) {
        throw new Error('the token server answered with status 502')
      }

      return createToken(tokenSecret!, {
        userId,
        expiresAt: new Date(realNow() + TOKEN_LIFETIME_MS),
      })
    }

    const secret = () =>
      createIdentitySecret(`${tokenSecret} for identities`, { network: 'default', userId })
    const waypost = await this.#connect(options, {
      ...(tokenSecret !== undefined && { token }),
      ...(identity && { identity: hasLogin ? { name: identity.name, secret } : identity.name }),
    })
    this.#clients.set(
      name,
      new Workload(waypost, options, (event) => this.#record({ client: name, ...event })),
    )
  }

  /** Calls a method of one client's workload. */
  command(name: ClientName, method: keyof Workload, args: readonly unknown[]): unknown {
    const workload = this.#clients.get(name)!
    return Reflect.apply(workload[method], workload, args)
  }

  #watchLag(): void {
    let lastMs = performance.now()
    const timer = setInterval(() => {
      const ms = Math.round(performance.now() - lastMs - LAG_CHECK_MS)
      lastMs = performance.now()

      if (ms > LAG_CHECK_MS) {
        for (const client of this.#clients.keys()) {
          this.#record({ type: 'lag', client, ms })
        }
      }
    }, LAG_CHECK_MS)

    // In a page, a timer is just a number and has no `unref` method.
    timer.unref?.()
  }
}
