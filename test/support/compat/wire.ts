// Describes the wire format of another library, so that shared tests and benchmarks can use that
// format over plain sockets.

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout } from 'node:timers/promises'
import { root } from '../../../scripts/paths.ts'
import { RawSocket } from '../network/raw-socket.ts'
import { logStreams } from '../servers/child-output.ts'
import { type EdgeOptions, freePort } from '../servers/local-edge.ts'

export interface CompatWire {
  readonly name: string
  readonly edge?: EdgeOptions
  /** Returns the socket path for a client. Clients in the same group can reach each other. */
  path(client: string, group: string): string
  /** The frame that a client sends first. */
  greeting?(client: string, group: string): string
  /** Returns a frame that delivers the text to the other client. */
  message(from: string, to: string, group: string, text: string): string
  /** Returns frames that make the server echo the text to its sender. */
  echo(client: string, text: string): readonly string[]
  /** Additional valid frames, from which hostile frames are derived. */
  readonly samples: readonly object[]
}

/** Opens a socket, and sends the greeting. */
export async function openClient(
  wire: CompatWire,
  port: number,
  [client, group]: readonly [string, string],
  address?: string,
): Promise<RawSocket> {
  const socket = await RawSocket.open(
    `ws://127.0.0.1:${port}${wire.path(client, group)}`,
    [],
    address,
  )

  if (wire.greeting !== undefined) {
    socket.send(wire.greeting(client, group))
  }

  return socket
}

export interface OriginalServer {
  readonly port: number
  readonly process: ChildProcess
}

/** Starts a library's own server in a Node process. The script reads its port from `PORT`. */
export async function startOriginal(script: string): Promise<OriginalServer> {
  const port = await freePort()
  const child = fork(script, {
    cwd: root,
    env: { PORT: `${port}` },
    execArgv: [],
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
  })

  logStreams(child.stderr)
  process.once('exit', () => child.kill('SIGKILL'))

  while (!(await isListening(port))) {
    if (child.exitCode !== null) {
      throw new Error(`${script} ended with ${child.exitCode}`)
    }

    await setTimeout(100)
  }

  return { port, process: child }
}

async function isListening(port: number): Promise<boolean> {
  const tcp = connect(port, '127.0.0.1')
  return once(tcp, 'connect')
    .then(
      () => true,
      () => false,
    )
    .finally(() => tcp.destroy())
}

/** Resolves to true if this frame from a single client crashes the server's process. */
export async function crashesOnFrame(
  script: string,
  path: string,
  frame: string,
): Promise<boolean> {
  const server = await startOriginal(script)
  const socket = new WebSocket(`ws://127.0.0.1:${server.port}${path}`)
  await once(socket, 'open')
  socket.send(frame)

  const died = await Promise.race([
    once(server.process, 'exit'),
    setTimeout(10_000, undefined, { ref: false }),
  ])
  server.process.kill('SIGKILL')

  return died !== undefined
}
