// Sends a single port forwarding request to the router, using PCP, NAT-PMP or UPnP. If the router
// grants no mapping, the call rejects with the reason. port-mapping.ts decides when to send them.

/// <reference path="./nat-api.d.ts" />

import { execFile } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { Address } from '../../protocol/node/addresses.ts'
import type { Lease, MappingProtocol, MappingRequest } from '../../protocol/node/port-mapping.ts'

/** How long each successive attempt waits for the router to answer. */
const GATEWAY_WAITS_MS = [250, 500, 1_000] as const
const UPNP_TIMEOUT_MS = 5_000

export async function defaultGateway(): Promise<string> {
  const gateway = findGateway(await readRoutingTable())
  if (gateway === undefined) {
    throw new Error('this machine has no default route')
  }

  return gateway
}

/** Returns the routing table as text. Node has no API for it, so we ask the operating system. */
async function readRoutingTable(): Promise<string> {
  if (process.platform === 'linux') {
    return readFile('/proc/net/route', 'utf8')
  }

  const { stdout } = await promisify(execFile)('netstat', ['-rn'])
  return stdout
}

/** Finds the default gateway in the routing table of Linux, macOS or Windows. */
export function findGateway(table: string): string | undefined {
  // Linux writes an address in hexadecimal, with its bytes reversed.
  const hex = /^\S+\t00000000\t(?!0{8})([\dA-F]{8})\t/m.exec(table)?.[1]
  if (hex !== undefined) {
    return Buffer.from(hex, 'hex').reverse().join('.')
  }

  // netstat calls the route `default` on macOS, and `0.0.0.0` on Windows.
  return /^\s*(?:default|0\.0\.0\.0\s+0\.0\.0\.0)\s+(\d+\.\d+\.\d+\.\d+)/m.exec(table)?.[1]
}

/** Sends a PCP or NAT-PMP request. The UDP socket is connected, so only the gateway can answer. */
export async function requestFromGateway(
  gateway: Address,
  protocol: MappingProtocol,
  fields: Omit<MappingRequest, 'host'>,
): Promise<Lease> {
  const socket = createSocket('udp4')
  const { promise, resolve, reject } = Promise.withResolvers<Lease>()
  let timer: ReturnType<typeof setTimeout> | undefined

  try {
    socket.connect(gateway.port, gateway.host)
    await once(socket, 'connect')

    const request = { ...fields, host: socket.address().address }
    socket.on('error', (cause: NodeJS.ErrnoException) => {
      const isPortClosed = cause.code === 'ECONNREFUSED' || cause.code === 'ECONNRESET'
      const problem = isPortClosed ? 'does not support this protocol' : `failed: ${cause.message}`
      reject(new Error(`${gateway.host} ${problem}`, { cause }))
    })
    socket.on('message', (datagram) => {
      // A datagram that does not answer our request decodes to undefined, and is ignored.
      const answer = protocol.decode(datagram, request)
      if (answer === 'refused') {
        reject(new Error(`${gateway.host} refused the request`))
      } else if (answer !== undefined) {
        resolve(answer)
      }
    })

    const send = (attempt: number) => {
      const waitMs = GATEWAY_WAITS_MS[attempt]
      if (waitMs === undefined) {
        reject(new Error(`no answer from ${gateway.host}`))
        return
      }

      socket.send(protocol.encode(request))
      timer = setTimeout(() => send(attempt + 1), waitMs)
    }

    send(0)
    return await promise
  } finally {
    clearTimeout(timer)
    socket.close()
  }
}

/**
 * Requests a mapping over UPnP, or removes it if `seconds` is 0. The library is large, so
 * applications have to install it themselves.
 */
export async function requestByUpnp(port: number, seconds: number): Promise<Lease> {
  const library = await import('@silentbot1/nat-api/lib/upnp/index.js').catch((cause) => {
    throw new Error('run `npm install @silentbot1/nat-api` to use it', { cause })
  })

  // Use the low-level client, because the library's main class hides failure reasons and removes
  // all its mappings when it is destroyed.
  const client = new library.default()
  const mapping = {
    public: port,
    private: port,
    protocol: 'TCP',
    description: 'Waypost',
    ttl: seconds,
  }

  try {
    await withDeadline(
      seconds > 0 ? client.portMapping(mapping) : client.portUnmapping(mapping),
      UPNP_TIMEOUT_MS,
    )

    return { publicPort: port, seconds }
  } finally {
    await client.destroy()
  }
}
