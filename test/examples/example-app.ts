// Sets up an example as a standalone application in its own folder. It uses the built package and
// this repository's tools.

import { execFile, spawn } from 'node:child_process'
import {
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { DEV_VARS } from '../../cli/dev-vars.ts'
import { exampleFiles } from '../../cli/examples.ts'
import { writeWorkerConfig } from '../../cli/init.ts'
import { installFolder } from '../../scripts/install-folder.ts'
import { root } from '../../scripts/paths.ts'
import { logStreams } from '../support/servers/child-output.ts'
import { freePort } from '../support/servers/local-edge.ts'

const CLI = join(root, 'dist/cli/index.js')
const env = {
  ...process.env,
  NODE_ENV: undefined,
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  WRANGLER_LOG: 'log',
}

export interface RunningApp {
  readonly url: string
  stop(): Promise<unknown>
}

export class ExampleApp {
  readonly folder = mkdtempSync(join(tmpdir(), 'waypost-example-'))

  constructor(example: string) {
    const files = exampleFiles(example)
    for (const [name, text] of files) {
      this.write(name, text)
    }

    this.write('package.json', JSON.stringify({ name: example, type: 'module' }))
    const modules = join(this.folder, 'node_modules')
    mkdirSync(modules)
    symlinkSync(root, join(modules, 'waypost'), 'junction')

    // npm leaves an empty folder behind when it removes the last package of a scope.
    const packages = readdirSync(join(root, 'node_modules'))
      .filter((name) => !name.startsWith('.'))
      .filter((name) => readdirSync(join(root, 'node_modules', name)).length > 0)
    for (const name of packages) {
      symlinkSync(join(root, 'node_modules', name), join(modules, name), 'junction')
    }

    if ([...files.values()].some((text) => text.includes("from '@tiptap/"))) {
      installFolder('examples')
      symlinkSync(join(root, 'examples/node_modules/@tiptap'), join(modules, '@tiptap'), 'junction')
    }

    writeWorkerConfig({ name: example, folder: this.folder }, files.get('worker.ts'))
  }

  write(name: string, text: string): void {
    writeFileSync(join(this.folder, name), text)
  }

  /**
   * Runs a command-line tool and resolves to its output. Rejects with the error output if the
   * command fails.
   */
  async run(tool: 'waypost' | 'vite' | 'wrangler', ...args: string[]): Promise<string> {
    const script = tool === 'waypost' ? CLI : join(root, 'node_modules', tool, 'bin', `${tool}.js`)
    return (
      await promisify(execFile)(process.execPath, [script, ...args], { cwd: this.folder, env })
    ).stdout
  }

  /**
   * Runs a `waypost` command with only these environment variables. Resolves to its complete
   * output, even if it fails.
   */
  runWith(
    variables: object,
    ...args: string[]
  ): Promise<{ readonly ok: boolean; readonly output: string }> {
    const options = {
      cwd: this.folder,
      env: { PATH: process.env.PATH, HOME: this.folder, ...variables },
    }

    return new Promise((resolve) =>
      execFile(process.execPath, [CLI, ...args], options, (error, stdout, stderr) =>
        resolve({ ok: error === null, output: stdout + stderr }),
      ),
    )
  }

  /** Runs `waypost dev`. Resolves when it has printed the address of the app. */
  async dev(...args: string[]): Promise<RunningApp> {
    const port = await freePort()
    const ports = ['--port', `${port}`, '--edge-port', `${await freePort()}`]
    return this.#start(['dev', ...args, ...ports], port)
  }

  /** Runs `waypost serve` with the settings of .dev.vars. */
  async serve(...args: string[]): Promise<RunningApp> {
    const data = mkdtempSync(join(this.folder, '.serve-'))
    copyFileSync(join(this.folder, DEV_VARS), join(data, 'settings.env'))

    const port = await freePort()
    return this.#start(['serve', ...args, '--data', data, '--listen', `127.0.0.1:${port}`], port)
  }

  #start(args: readonly string[], port: number): Promise<RunningApp> {
    const child = spawn(process.execPath, [CLI, ...args], {
      cwd: this.folder,
      env,
      stdio: ['ignore', 'pipe', 'pipe'],
    })

    logStreams(child.stderr)
    const ended = new Promise((resolve) => child.once('exit', resolve))
    const stop = () => {
      child.kill()
      return ended
    }
    let output = ''

    return new Promise((resolve, reject) => {
      child.stdout.on('data', (chunk: Buffer) => {
        output += chunk.toString()

        const url = /your app +(\S+)\/\s/.exec(output)?.[1]
        if (url?.endsWith(`:${port}`)) {
          resolve({ url, stop })
        } else if (url !== undefined) {
          void stop()
        }
      })

      void ended.then(() => reject(new Error(`waypost ${args[0]} exited:\n${output}`)))
    })
  }

  remove(): void {
    rmSync(this.folder, { recursive: true, force: true })
  }
}
