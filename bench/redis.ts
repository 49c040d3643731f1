// Runs Redis as a baseline for mailboxes, configured to write each message to disk before responding. `redis-server` must be installed.

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Put } from './mail-load.ts'

export function hasRedis(): boolean {
  try {
    execFileSync('redis-server', ['--version'], { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}

export class Redis {
  readonly pid: number
  readonly #child: ChildProcess
  readonly #folder: string
  readonly #connections: Socket[] = []

  private constructor(child: ChildProcess, folder: string) {
    this.#child = child
    this.#folder = folder
    this.pid = child.pid as number
  }

  static async start(connections: number): Promise<Redis> {
    const folder = mkdtempSync(join(tmpdir(), 'waypost-redis-'))
    const path = join(folder, 'socket')
    const durable = ['--appendonly', 'yes', '--appendfsync', 'always', '--save', '']
    const child = spawn('redis-server', ['--port', '0', '--unixsocket', path, '--dir', folder, ...durable], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    process.once('exit', () => child.kill('SIGKILL'))
    const redis = new Redis(child, folder)
    await new Promise<void>((resolve, reject) => {
      child.once('error', reject)
      child.once('exit', (code) => reject(new Error(`redis-server ended with ${code}`)))
      child.stdout?.on('data', (output: Buffer) => {
        if (output.includes('ready to accept connections')) resolve()
      })
    })
    for (let i = 0; i < connections; i++) redis.#connections.push(await connected(path))
    return redis
  }

  /**
   * Returns a function for each message that sends it to Redis. Each call occupies a connection, so limit concurrency to the number of
   * connections.
   */
  puts(envelopes: readonly Uint8Array[]): Put[] {
    const idle = [...this.#connections]
    return envelopes.map((envelope) => {
      const head = Buffer.from(`*3\r\n$5\r\nRPUSH\r\n$7\r\nmailbox\r\n$${envelope.length}\r\n`)
      const command = Buffer.concat([head, envelope, Buffer.from('\r\n')])
      return async () => {
        const connection = idle.pop()
        if (connection === undefined)
          throw new RangeError('there are more concurrent puts than Redis connections')
        const answer = await sendCommand(connection, command)
        if (!answer.startsWith(':')) throw new Error(`Redis replied ${answer}`)
        idle.push(connection)
      }
    })
  }

  async empty(): Promise<void> {
    await sendCommand(this.#connections[0]!, Buffer.from('*2\r\n$3\r\nDEL\r\n$7\r\nmailbox\r\n'))
  }

  stop(): void {
    this.#child.kill('SIGKILL')
    rmSync(this.#folder, { recursive: true, force: true })
  }
}

function connected(path: string): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connect(path, () => resolve(socket)).once('error', reject)
  })
}

/** Sends a command. Replies are short enough to arrive in a single chunk. */
function sendCommand(socket: Socket, command: Uint8Array): Promise<string> {
  return new Promise((resolve) => {
    socket.once('data', (answer: Buffer) => resolve(answer.toString()))
    socket.write(command)
  })
}
