// Runs `waypost serve` as an operator would, with a port and a data folder that stay the same
// across restarts. The command and its workerd get a process group of their own, so that a test can
// kill both at once, as a crash of the machine would.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseEnv } from 'node:util'
import { CLI } from './cli.ts'
import { freePort } from './local-edge.ts'

export interface ServedOptions {
  /** The application's folder, in which wrangler must be installed. */
  readonly folder: string
  /**
   * The script of the `waypost` command. By default it runs from the sources, but it still needs
   * dist/edge.
   */
  readonly cli?: string
  readonly args?: readonly string[]
  readonly env?: object
  readonly onLog?: (text: string) => void
}

export class ServedEdge implements AsyncDisposable {
  readonly port: number
  readonly data = mkdtempSync(join(tmpdir(), 'waypost-served-'))
  /** Everything that the latest process has printed. */
  output = ''
  /** Resolves to the exit code of the latest process. */
  exited: Promise<number | null> = Promise.resolve(null)
  readonly #options: ServedOptions
  #child: ChildProcess | undefined

  constructor(port: number, options: ServedOptions) {
    this.port = port
    this.#options = options
  }

  static async start(options: ServedOptions): Promise<ServedEdge> {
    const edge = new ServedEdge(await freePort(), options)
    await edge.up().catch((error) => {
      edge.deleteDisk()
      throw error
    })

    return edge
  }

  get origin(): string {
    return `http://127.0.0.1:${this.port}`
  }

  get url(): string {
    return `${this.origin}/edge`
  }

  get isRunning(): boolean {
    return this.#child !== undefined
  }

  /** The process id of the command, which is also the id of its process group. */
  get pid(): number {
    if (this.#child?.pid === undefined) {
      throw new Error('the server is not running')
    }

    return this.#child.pid
  }

  /** The contents of the settings file that the command has created. */
  get settings(): NodeJS.Dict<string> {
    return parseEnv(readFileSync(join(this.data, 'settings.env'), 'utf8'))
  }

  /**
   * Resolves when the command says that it is running. Rejects with its output if it exits before
   * that.
   */
  up(): Promise<void> {
    const { folder, cli = CLI, args = [], env, onLog } = this.#options
    const all = [cli, 'serve', '--listen', `127.0.0.1:${this.port}`, '--data', this.data, ...args]
    const { PATH, NODE_COMPILE_CACHE } = process.env
    const child = spawn(process.execPath, all, {
      cwd: folder,
      // With `npm_command`, the server stops by itself if this process is killed.
      env: { PATH, NODE_COMPILE_CACHE, npm_command: 'test', ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
      detached: true,
    })

    const killGroup = () => this.#killGroup()
    process.once('exit', killGroup)
    this.#child = child
    this.output = ''

    // The pipes close only when workerd has exited too.
    this.exited = once(child, 'close').then(([code]) => {
      process.off('exit', killGroup)
      this.#child = undefined
      return code
    })

    return new Promise((resolve, reject) => {
      for (const stream of [child.stdout, child.stderr]) {
        stream.on('data', (chunk: Buffer) => {
          this.output += chunk
          onLog?.(chunk.toString())

          if (chunk.includes('Waypost is running')) {
            resolve()
          }
        })
      }

      void this.exited.then(() => reject(new Error(`waypost serve exited:\n${this.output}`)))
    })
  }

  /** Stops the server as systemd does, and resolves to its exit code. */
  terminate(): Promise<number | null> {
    this.#child?.kill('SIGTERM')
    return this.exited
  }

  async kill(): Promise<void> {
    this.#killGroup()
    await this.exited
  }

  deleteDisk(): void {
    rmSync(this.data, { recursive: true, force: true })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
    this.deleteDisk()
  }

  #killGroup(): void {
    try {
      if (this.isRunning) {
        process.kill(-this.pid, 'SIGKILL')
      }
    } catch (error) {
      // The group can be gone before its pipes have reported that.
      if ((error as NodeJS.ErrnoException).code !== 'ESRCH') {
        throw error
      }
    }
  }
}
