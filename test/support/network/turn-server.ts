// Runs a local coturn that accepts the shared-secret credentials which the edge issues. coturn
// keeps sessions alive after their credentials expire, so `endExpired` imitates stricter servers.

import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { findProgram } from '../platforms/programs.ts'
import { freePort } from '../servers/local-edge.ts'

export const TURN_SECRET = 'of-no-deployment'
const PASSWORD = 'on-this-machine'

export interface TurnSession {
  readonly id: string
  readonly user: string
}

export class TurnServer {
  readonly port: number
  readonly #commandPort: number
  readonly #folder = mkdtempSync(join(tmpdir(), 'waypost-turn-'))
  readonly #child: ChildProcess
  #log = ''

  private constructor(path: string, port: number, commandPort: number) {
    this.port = port
    this.#commandPort = commandPort

    const options = {
      'listening-ip': '127.0.0.1',
      'relay-ip': '127.0.0.1',
      'listening-port': port,
      'cli-ip': '127.0.0.1',
      'cli-port': commandPort,
      'cli-password': PASSWORD,
      'static-auth-secret': TURN_SECRET,
      realm: 'waypost.test',
      userdb: join(this.#folder, 'users'),
      pidfile: join(this.#folder, 'pid'),
      'log-file': 'stdout',
    }

    const flags = [
      'use-auth-secret',
      'allow-loopback-peers',
      'no-tls',
      'no-dtls',
      'simple-log',
      'verbose',
    ]

    const args = [
      '-n',
      ...flags.map((flag) => `--${flag}`),
      ...Object.entries(options).map(([name, value]) => `--${name}=${value}`),
    ]

    this.#child = spawn(path, args, { stdio: ['ignore', 'pipe', 'pipe'], cwd: this.#folder })
    const appendToLog = (chunk: Buffer) => {
      this.#log += chunk.toString()
    }
    this.#child.stdout?.on('data', appendToLog)
    this.#child.stderr?.on('data', appendToLog)
    process.once('exit', () => this.#child.kill('SIGKILL'))
  }

  static async start(port?: number): Promise<TurnServer> {
    const path = findProgram('turnserver')
    if (path === undefined) {
      throw new Error('the turnserver program is not installed')
    }

    const server = new TurnServer(path, port ?? (await freePort()), await freePort())
    const untilMs = Date.now() + 20_000

    while (!(await server.#isReady())) {
      if (Date.now() > untilMs) {
        throw new Error(`coturn did not start:\n${server.log}`)
      }

      await new Promise((resolve) => setTimeout(resolve, 100))
    }

    return server
  }

  get url(): string {
    return `turn:127.0.0.1:${this.port}?transport=udp`
  }

  get log(): string {
    return this.#log
  }

  async sessions(): Promise<TurnSession[]> {
    const output = await this.#runCommands('ps')
    return [...output.matchAll(/id=(\d+), user <([^>]*)>/g)].map(([, id = '', user = '']) => ({
      id,
      user,
    }))
  }

  /** Ends the sessions with expired credentials. Returns their users. */
  async endExpired(): Promise<string[]> {
    const sessions = await this.sessions()
    const expired = sessions.filter(({ user }) => Number.parseInt(user, 10) * 1_000 <= Date.now())
    if (expired.length > 0) {
      await this.#runCommands(...expired.map(({ id }) => `cs ${id}`))
    }

    return expired.map(({ user }) => user)
  }

  async stop(): Promise<void> {
    const exited = new Promise((resolve) => this.#child.once('exit', resolve))
    this.#child.kill('SIGKILL')

    if (this.#child.exitCode === null && this.#child.signalCode === null) {
      await exited
    }

    rmSync(this.#folder, { recursive: true, force: true })
  }

  #isReady(): Promise<boolean> {
    return this.#runCommands().then(
      () => true,
      () => false,
    )
  }

  /** Runs commands in coturn's admin console, and returns the output. */
  #runCommands(...commands: string[]): Promise<string> {
    return new Promise((resolve, reject) => {
      let output = ''
      const socket = connect(this.#commandPort, '127.0.0.1')
      const lines = [PASSWORD, ...commands]
      socket.on('data', (chunk) => {
        output += chunk.toString('latin1')

        if (!/(password: \r\n|> )$/.test(output)) {
          return
        }

        const line = lines.shift()
        output += '\n'

        if (line === undefined) {
          socket.end()
        } else {
          socket.write(`${line}\r\n`)
        }
      })

      socket.once('error', (error) => (lines.length > 0 ? reject(error) : resolve(output)))
      socket.once('close', () => resolve(output))
      socket.setTimeout(5_000, () =>
        socket.destroy(new Error(`coturn stopped responding after this output: ${output}`)),
      )
    })
  }
}
