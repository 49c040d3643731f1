// The smallest network in which onion routes work, for the onion sample and the demo. Its peers are
// ordinary clients, with all of the usual minimums.
//
// The edge publishes a list of hops every six ticks. A running client switches to a new list eight
// ticks later, whereas a new client starts with the newest one. So we open the users only once the
// hops are listed, and return once those users are listed too.

import { setTimeout as sleep } from 'node:timers/promises'
import { openPrivateRoutes } from '../../client/experimental/private/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { responseError } from '../../protocol/core/edge/error-response.ts'
import { type HopList, LAYERS, takeCensus } from '../../protocol/experimental/private/directory.ts'
import {
  LAYER_HOPS_MIN,
  POLL_TICKS,
  USERS_MIN,
} from '../../protocol/experimental/private/limits.ts'

/** Two users are spares, so that a slow one does not make everyone wait for another list. */
const USERS = USERS_MIN + 2
export const POLL_MS = 500
/** How long we wait for anything. */
export const PATIENT = { timeoutMs: 300_000 }
/**
 * The hops start this many ticks before the next list. They then get onto that list, and report
 * their users shortly before the following one.
 */
const HOP_LEAD_TICKS = { min: 1, max: 2.5 }

interface Place {
  readonly edge: string
  readonly network: string
}

interface OnionNetworkOptions extends Place {
  /** Connects a client, which the caller must close. Only hops have a name. */
  connect(name?: string): Promise<ReadyWaypost>
  onListed(what: 'hops' | 'users'): void
}

/** Resolves once a client that opens its routes finds enough hops and users. */
export async function startOnionNetwork(options: OnionNetworkOptions): Promise<void> {
  const { connect, onListed } = options
  const { tickMs } = await fetchList(options)

  const roles = LAYERS.flatMap((layer) =>
    Array.from({ length: LAYER_HOPS_MIN }, (_, index) => ({
      layer,
      name: `${layer}-${index + 1}`,
    })),
  )
  const hops = await Promise.all(
    roles.map(async ({ layer, name }) => ({ layer, waypost: await connect(name) })),
  )

  await untilList(options, 'the next list is near', ({ atMs }) => {
    const ticksLeft = POLL_TICKS - ((atMs / tickMs) % POLL_TICKS)
    return ticksLeft >= HOP_LEAD_TICKS.min && ticksLeft <= HOP_LEAD_TICKS.max
  })
  await Promise.all(
    hops.map(({ waypost, layer }) => openPrivateRoutes(waypost, { hop: layer, ...PATIENT }).ready),
  )

  const users = await Promise.all(Array.from({ length: USERS }, () => connect()))
  const findOurHops = (list: HopList) =>
    list.hops.filter(({ id }) => hops.some(({ waypost }) => waypost.id === id))

  await untilList(
    options,
    'the hops are listed',
    (list) => findOurHops(list).length === hops.length,
  )
  onListed('hops')

  await Promise.all(users.map((user) => openPrivateRoutes(user, { hop: false, ...PATIENT }).ready))
  await untilList(
    options,
    'the hops have enough users',
    (list) => takeCensus(findOurHops(list)).isEnough,
  )
  onListed('users')
}

export async function fetchList({ edge, network }: Place): Promise<HopList> {
  // With the current time as `since`, the list comes without the hops' keys.
  const response = await fetch(`${edge}/v1/private/hops?network=${network}&since=${Date.now()}`)
  if (!response.ok) {
    throw responseError(new URL(edge), response.status, await response.text())
  }

  return (await response.json()) as HopList
}

/** Outlasts failures, because the demo kills its edge, and `npm start` restarts on a change. */
async function untilList(
  options: OnionNetworkOptions,
  what: string,
  holds: (list: HopList) => boolean,
): Promise<HopList> {
  const deadline = AbortSignal.timeout(PATIENT.timeoutMs)

  for (;;) {
    const list = await fetchList(options).catch((error: Error) => error)
    if (!(list instanceof Error) && holds(list)) {
      return list
    }

    if (deadline.aborted) {
      throw new Error(`gave up waiting until ${what}`, { cause: list })
    }

    await sleep(POLL_MS)
  }
}
