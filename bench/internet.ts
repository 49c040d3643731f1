// The network between the benchmarks' browsers and their servers. Where the machine allows it, this
// is the NAT emulator of test/nat, with real packets, NATs and STUN. Elsewhere, proxies delay the
// TCP connections on the loopback interface, and the results say so.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { AddressInfo, Server } from 'node:net'
import type { LaunchOptions, Page } from 'playwright-core'
import { launcherIn, missing, natlab, SERVER, STUN_SERVERS, within } from '../test/nat/lab.ts'
import { blockWebrtc } from '../test/support/pages/browser.ts'
import { cached, progress } from './benchmark.ts'
import { goOffline } from './browser.ts'
import { cleanUpAfter } from './clean-up.ts'
import { type Conditions, Network } from './network.ts'

/** The visitor is the guest, and the host is the peer who is already there. */
export type Device = 'guest' | 'host'

export interface Internet {
  /** Says how this network falls short of the emulated one, if it does. */
  readonly caveat?: string
  readonly stunUrls: readonly string[]
  /** Returns what Playwright needs to start a browser on this device. */
  launchOptions(device: Device | `guest${number}`): Promise<LaunchOptions>
  /** Makes the server listen, and returns its address and port as each device sees them. */
  expose(server: Server): Promise<Record<Device, string>>
  /** Blocks UDP for a page of the guest that has not loaded yet, until the result is disposed. */
  blockUdp(guest: Page): Promise<AsyncDisposable>
  /** Takes a page of the guest offline, until the result is disposed. */
  disconnect(guest: Page): Promise<AsyncDisposable>
}

export const SAME_MACHINE: Conditions = { roundTripMs: 0, isLoopback: true }
/** Behind NATs, but without any delay or limit. */
export const NEXT_DOOR: Conditions = { roundTripMs: 0 }
export const FIBRE: Conditions = { roundTripMs: 30 }
export const LOSSY: Conditions = { roundTripMs: 30, lossPercent: 0.5 }
export const BROADBAND: Conditions = {
  roundTripMs: 30,
  downBytesPerSecond: 50_000_000 / 8,
  upBytesPerSecond: 10_000_000 / 8,
}
export const LOCAL_NETWORK: Conditions = { ...BROADBAND, sharesNat: true }
/** Lighthouse's "Slow 4G". */
export const SLOW_4G: Conditions = {
  roundTripMs: 150,
  downBytesPerSecond: 1_600_000 / 8,
  upBytesPerSecond: 750_000 / 8,
}

const obstacleToEmulation = cached(async () => {
  const obstacle = await missing()
  if (obstacle !== undefined) {
    process.stderr.write(`\nMeasuring without the emulated network, because ${obstacle}\n`)
  }

  return obstacle
})

/**
 * Connects the guest under the given conditions, and likewise any further ones, from `guest1` on.
 * A host at any distance has fibre.
 */
export async function openInternet(
  stack: AsyncDisposableStack,
  guest: Conditions,
  guestCount = 1,
): Promise<Internet> {
  const conditions = { guest, host: guest.roundTripMs === 0 ? guest : FIBRE }
  if (guest.isLoopback) {
    return onLoopback(stack, conditions)
  }

  const obstacle = await obstacleToEmulation()
  if (obstacle === undefined && guest.sharesNat) {
    const internet = await emulate(stack, { guest })
    await natlab('client', 'host', 'guest')
    return internet
  }

  if (obstacle === undefined) {
    const others = Array.from({ length: guestCount - 1 }, (_, i) => [`guest${i + 1}`, guest])
    return emulate(stack, { ...conditions, ...Object.fromEntries(others) })
  }

  if (guest.lossPercent !== undefined) {
    throw new Error(`packet loss cannot be measured on this machine, because ${obstacle}`)
  }

  const caveat = 'without NATs, STUN or distance between the peers'
  return { ...onLoopback(stack, conditions), caveat }
}

async function emulate(
  stack: AsyncDisposableStack,
  conditions: Record<string, Conditions>,
): Promise<Internet> {
  progress.show('starting the emulated network')

  // The emulator reads its name from the environment. With one of our own, we cannot disturb
  // another run.
  process.env.NATLAB = `waypostbench${process.pid}`
  stack.use(cleanUpAfter('test/nat/emulator/natlab down'))
  await natlab('up', ...Object.keys(conditions).map((device) => `${device}=port-restricted`))

  for (const [device, each] of Object.entries(conditions)) {
    if (each.roundTripMs > 0) {
      await natlab('netem', device, ...netemSettings(each))
    }
  }

  async function cut(...what: string[]): Promise<AsyncDisposable> {
    await natlab('cut', 'guest', ...what)
    return {
      async [Symbol.asyncDispose]() {
        await natlab('restore')
      },
    }
  }

  return {
    stunUrls: STUN_SERVERS.map((address) => `stun:${address}:3478`),
    launchOptions: launcherIn,
    async expose(server) {
      const address = `${SERVER}:${await listenInLab(server)}`
      return { guest: address, host: address }
    },
    blockUdp: () => cut('udp'),
    async disconnect(guest) {
      await using outage = new AsyncDisposableStack()
      outage.use(await goOffline(guest))
      outage.use(await cut())

      return outage.move()
    },
  }
}

function netemSettings(conditions: Conditions): string[] {
  const { roundTripMs, lossPercent = 0, downBytesPerSecond = 0, upBytesPerSecond = 0 } = conditions
  const kilobits = (bytes: number) => (bytes * 8) / 1_000
  return [
    `delay=${roundTripMs / 2}`,
    `loss=${lossPercent}`,
    `rate=${kilobits(downBytesPerSecond)}`,
    `uprate=${kilobits(upBytesPerSecond)}`,
  ]
}

const HAND_OVER_SOCKET = `
const server = require('node:net').createServer()
server.listen(0, '${SERVER}', () => process.send('listening', server))
process.once('disconnect', () => process.exit())`

/**
 * A socket stays in the network namespace in which it was created. So a child process opens one in
 * the lab and hands it over, and our server can still reach this machine's loopback interface.
 */
async function listenInLab(server: Server): Promise<number> {
  const [command = '', ...args] = [...within('srv'), process.execPath, '-e', HAND_OVER_SOCKET]
  const child = spawn(command, args, { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
  const exited = once(child, 'exit')
  const [, socket] = await Promise.race([once(child, 'message'), exited.then(() => [])])
  if (socket === undefined) {
    throw new Error('could not open a port in the emulated network')
  }

  child.disconnect()
  await exited
  await once(server.listen(socket), 'listening')

  return (server.address() as AddressInfo).port
}

function onLoopback(stack: AsyncDisposableStack, conditions: Record<Device, Conditions>): Internet {
  const guestNetwork = stack.use(new Network(conditions.guest))
  const hostNetwork = stack.use(new Network(conditions.host))

  return {
    stunUrls: [],
    launchOptions: async () => ({}),
    async expose(server) {
      await once(server.listen(0, '127.0.0.1'), 'listening')
      const { port } = server.address() as AddressInfo
      return {
        guest: `127.0.0.1:${await guestNetwork.route(port)}`,
        host: `127.0.0.1:${await hostNetwork.route(port)}`,
      }
    },
    blockUdp: (guest) => guest.addInitScript(blockWebrtc).then(() => new AsyncDisposableStack()),
    disconnect: goOffline,
  }
}
