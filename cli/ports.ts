// Chooses the port of a local edge, for `npm start` and `npm run demo`.

import { createServer } from 'node:net'
import { CommandError } from './terminal.ts'

/** The default port, which all the examples connect to. */
const EDGE_PORT = 8787
/** How far above the first port we look for a free one. */
const SEARCH_DISTANCE = 20

export function parsePort(text: string | undefined): number | undefined {
  if (text === undefined) {
    return undefined
  }

  const port = Number(text)
  if (Number.isInteger(port) && port > 0 && port < 65_536) {
    return port
  }

  throw new CommandError(`"${text}" is not a port.`, 'Ports are numbers from 1 to 65535.')
}

export interface PortSearch {
  /** Where to start looking, if no port is requested. */
  readonly from?: number
  /** A port that something else is about to use. */
  readonly reserved?: number | undefined
}

/**
 * Returns the requested port, or else the first free one. `option` is the command-line option with
 * which the user can choose another port, such as `--port`.
 */
export async function choosePort(
  option: string,
  requested: number | undefined,
  { from = EDGE_PORT, reserved }: PortSearch = {},
): Promise<number> {
  const isAvailable = async (port: number) => port !== reserved && (await isFree(port))
  const hint = `Choose another one with \`${option}\`.`

  if (requested !== undefined) {
    if (await isAvailable(requested)) {
      return requested
    }

    throw new CommandError(`Port ${requested} is in use.`, hint)
  }

  const last = from + SEARCH_DISTANCE
  for (let port = from; port <= last; port++) {
    if (await isAvailable(port)) {
      return port
    }
  }

  throw new CommandError(`No port from ${from} to ${last} is free.`, hint)
}

/**
 * Browsers resolve "localhost" to both an IPv4 and an IPv6 address, so the port must be free on
 * both.
 */
const isFree = async (port: number) =>
  (await canListen(port, '127.0.0.1')) && (await canListen(port, '::1'))

function canListen(port: number, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer()

    // After any other error the port counts as free, because listening on ::1 always fails on a
    // machine without IPv6.
    server.once('error', ({ code }: NodeJS.ErrnoException) =>
      resolve(code !== 'EADDRINUSE' && code !== 'EACCES'),
    )
    server.listen({ port, host, exclusive: true }, () => server.close(() => resolve(true)))
  })
}
