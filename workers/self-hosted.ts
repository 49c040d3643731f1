// Wraps the Worker that `npx waypost serve` runs, and does the part of Cloudflare's network that
// the edge relies on: it tells the Worker who is calling, and whether the call used HTTPS.
//
// Rate limits, allowances and the audit log read the client's address from CF-Connecting-IP.
// Cloudflare overwrites that header, and so does cli/serve/front-server.ts, with the address of the
// TCP connection. Forwarding headers count only if that connection comes from a proxy that the
// operator has declared.
//
// It also drops the connections of refused WebSockets, which workerd would keep open, and receives
// the command's reports on the disk.

import { DISK_REPORTER } from '../protocol/core/edge/allowance/full-disk.ts'
import { isAddressAllowed, parseAddressList } from '../protocol/core/edge/settings/filter-lists.ts'
import { setDiskNearlyFull } from './core/disk-state.ts'
import { getRefusedSocket } from './core/refusal.ts'

/** `env` has the type `never`, so that a handler with any type of environment fits. */
interface Handler {
  fetch(request: Request, env: never, context: ExecutionContext): Response | Promise<Response>
}

type ProxyCheck = (address: string) => boolean

// We remove these headers from each request. Cloudflare or a proxy normally sets them, so an
// application may trust them, but here a client could have forged them.
const FORGEABLE_NAMES = ['forwarded', 'x-real-ip', 'true-client-ip']
const FORGEABLE_PREFIXES = ['cf-', 'x-forwarded-']
/** Cloudflare Access's token is signed, so its header can stay. */
const SIGNED_PREFIX = 'cf-access-jwt'

const WARNING_INTERVAL_MS = 60_000
/** A refused client has this long to read the reason and answer the close frame. */
const CLOSE_MS = 3_000

/**
 * `proxies` lists the addresses and ranges of the trusted proxies, separated by commas. The CLI has
 * validated it. If it is empty, no proxy is trusted.
 */
export function selfHosted(worker: Handler, proxies: string): Handler {
  const isTrustedProxy = createProxyCheck(proxies)
  const warnOfUndeclaredProxy = proxyWarning()

  return {
    ...worker,
    async fetch(request, env, context) {
      if (request.headers.get('CF-Connecting-IP') === DISK_REPORTER) {
        setDiskNearlyFull(await request.json())
        return new Response(null, { status: 204 })
      }

      const url = new URL(request.url)
      const forwarded = request.headers.get('X-Forwarded-For')?.split(',') ?? []
      const connectedFrom = bareAddress(request.headers.get('CF-Connecting-IP') ?? '')

      const isFromProxy = isTrustedProxy(connectedFrom)
      if (isFromProxy && request.headers.get('X-Forwarded-Proto') === 'https') {
        url.protocol = 'https:'
      }

      if (!isFromProxy && forwarded.length > 0) {
        warnOfUndeclaredProxy(connectedFrom)
      }

      const address = findClientAddress(connectedFrom, forwarded, isTrustedProxy)
      const headers = trustworthyHeaders(request, address, url)
      const withHeaders = new Request(request, { headers })
      const rewritten = new Request(url, withHeaders)
      const response = await worker.fetch(rewritten, env, context)

      const refused = getRefusedSocket(response)
      if (refused !== undefined) {
        context.waitUntil(dropUnlessClosed(refused, context))
      }

      return response
    },
  }
}

function createProxyCheck(proxies: string): ProxyCheck {
  const list = parseAddressList(proxies)

  // The other kinds of list, such as the empty one, would allow addresses that they do not name.
  return (address) => list?.kind === 'only' && isAddressAllowed(list, address)
}

/**
 * Each proxy appends the address that called it, and the client may have made up the entries before
 * that. So we read from the right, and stop at the first address that is not a trusted proxy.
 */
function findClientAddress(
  connectedFrom: string,
  forwarded: readonly string[],
  isTrustedProxy: ProxyCheck,
): string {
  let address = connectedFrom

  for (const entry of forwarded.toReversed()) {
    if (!isTrustedProxy(address)) {
      break
    }

    address = bareAddress(entry)
  }

  return address
}

/** Returns the request's headers, with our own findings in place of those that can be forged. */
function trustworthyHeaders(request: Request, clientAddress: string, url: URL): Headers {
  const headers = new Headers(request.headers)
  for (const name of request.headers.keys()) {
    if (isForgeable(name)) {
      headers.delete(name)
    }
  }

  headers.set('CF-Connecting-IP', clientAddress)

  // The application's functions may read these two.
  headers.set('X-Forwarded-For', clientAddress)
  headers.set('X-Forwarded-Proto', url.protocol.slice(0, -1))

  return headers
}

function isForgeable(name: string): boolean {
  if (name.startsWith(SIGNED_PREFIX)) {
    return false
  }

  const hasForgeablePrefix = FORGEABLE_PREFIXES.some((prefix) => name.startsWith(prefix))
  return hasForgeablePrefix || FORGEABLE_NAMES.includes(name)
}

/** Returns a function that warns of an undeclared proxy, at most once in each interval. */
function proxyWarning(): (address: string) => void {
  let warnedAtMs = 0

  return (address) => {
    if (Date.now() - warnedAtMs <= WARNING_INTERVAL_MS) {
      return
    }

    warnedAtMs = Date.now()

    // biome-ignore lint/suspicious/noConsole: only the operator can fix this, and the log is where they look
    console.warn(
      `Ignoring X-Forwarded-For from ${address}. If that is your proxy, add --proxy ${address}`,
    )
  }
}

/**
 * Drops the connection of a refused socket if its client does not answer our close frame. workerd
 * would keep that connection open, so even a client without any credentials could use up the
 * server's file descriptors. Aborting the request is the only way to drop it.
 */
async function dropUnlessClosed(socket: WebSocket, context: ExecutionContext): Promise<void> {
  await scheduler.wait(CLOSE_MS)

  if (socket.readyState === WebSocket.CLOSED) {
    return
  }

  context.abort(new Error('dropped a refused WebSocket whose client did not close it'))
}

/**
 * Removes the port, the brackets and the IPv4-mapped prefix from an address such as
 * `[::ffff:192.0.2.1]:4711`.
 */
function bareAddress(text: string): string {
  const trimmed = text.trim()
  const ipv6InBrackets = /^\[(.*)\](?::\d+)?$/.exec(trimmed)?.[1]
  const ipv4BeforePort = /^([\d.]+):\d+$/.exec(trimmed)?.[1]

  const address = ipv6InBrackets ?? ipv4BeforePort ?? trimmed
  return address.replace(/^::ffff:(?=\d+\.)/i, '')
}
