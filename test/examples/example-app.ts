// Sets up an example as a standalone application in its own folder. It uses the built package and
// this repository's tools.

import { execFile, spawn } from 'node:child_process'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { promisify, stripVTControlCharacters } from 'node:util'
import { DEV_VARS } from '../../cli/dev-vars.ts'
import { exampleFiles, importedPackages, writeExample } from '../../cli/examples.ts'
import { installFolder } from '../../scripts/install-folder.ts'
import { root } from '../../scripts/paths.ts'
import { logStreams } from '../support/servers/child-output.ts'
import { freePort } from '../support/servers/local-edge.ts'

const TOOLS = {
  waypost: join(root, 'dist/cli/index.js'),
  vite: join(root, 'node_modules/vite/bin/vite.js'),
  wrangler: join(root, 'node_modules/wrangler/bin/wrangler.js'),
}
type Tool = keyof typeof TOOLS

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

/** Installs and returns the packages that an example takes from examples/package.json. */
export function installExtraPackages(example: string): string[] {
  const names = importedPackages(example).filter(
    (name) => !existsSync(join(root, 'node_modules', name)),
  )
  if (names.length > 0) {
    installFolder('examples')
  }

  return names
}

export class ExampleApp {
  readonly folder = mkdtempSync(join(tmpdir(), 'waypost-example-'))

  constructor(example: string) {
    const files = exampleFiles(example)

    // Apps that start at the same moment would choose the same port for their debuggers.
    const viteConfig = files.get('vite.config.ts')
    if (viteConfig !== undefined) {
      files.set(
        'vite.config.ts',
        viteConfig.replace('[waypost()', '[waypost({ inspectorPort: false })'),
      )
    }

    writeExample(this.folder, example, files)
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

    for (const name of installExtraPackages(example)) {
      mkdirSync(dirname(join(modules, name)), { recursive: true })
      symlinkSync(join(root, 'examples/node_modules', name), join(modules, name), 'junction')
    }
  }

  write(name: string, text: string): void {
    const path = join(this.folder, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }

  /**
   * Runs a command-line tool and resolves to its output. Rejects with the error output if the
   * command fails.
   */
  async run(tool: Tool, ...args: string[]): Promise<string> {
    return (
      await promisify(execFile)(process.execPath, [TOOLS[tool], ...args], { cwd: this.folder, env })
    ).stdout
  }

  runWith(variables: object, ...args: string[]) {
    return this.runToolWith(variables, 'waypost', ...args)
  }

  /**
   * Runs a command with only these environment variables. Resolves to its complete
   * output, even if it fails.
   */
  runToolWith(
    variables: object,
    tool: Tool,
    ...args: string[]
  ): Promise<{ readonly ok: boolean; readonly output: string }> {
    const options = {
      cwd: this.folder,
      env: { PATH: process.env.PATH, HOME: this.folder, ...variables },
    }

    return new Promise((resolve) =>
      execFile(process.execPath, [TOOLS[tool], ...args], options, (error, stdout, stderr) =>
        resolve({ ok: error === null, output: stdout + stderr }),
      ),
    )
  }

  /** Serves the sources, as `npm run dev` does. */
  dev(): Promise<RunningApp> {
    return this.#startVite('dev')
  }

  /** Serves the result of `vite build`, which is what a deploy would publish. */
  preview(): Promise<RunningApp> {
    return this.#startVite('preview')
  }

  /** Serves that result with `wrangler dev`, which also compresses responses as Cloudflare does. */
  async wranglerDev(): Promise<RunningApp> {
    const port = await freePort()
    const address = ['--ip', '127.0.0.1', '--port', `${port}`, '--inspector-port', '0']
    return this.#start('wrangler', ['dev', ...address], port)
  }

  /** Runs `waypost serve` with the settings of .dev.vars. */
  async serve(...args: string[]): Promise<RunningApp> {
    const data = mkdtempSync(join(this.folder, '.serve-'))
    copyFileSync(join(this.folder, DEV_VARS), join(data, 'settings.env'))

    const port = await freePort()
    return this.#start(
      'waypost',
      ['serve', ...args, '--data', data, '--listen', `127.0.0.1:${port}`],
      port,
    )
  }

  async #startVite(command: string): Promise<RunningApp> {
    const port = await freePort()
    const address = ['--host', '127.0.0.1', '--port', `${port}`, '--strictPort']
    return this.#start('vite', [command, ...address], port)
  }

  /** Resolves when the tool has printed the address of the app. */
  #start(tool: Tool, args: readonly string[], port: number): Promise<RunningApp> {
    const child = spawn(process.execPath, [TOOLS[tool], ...args], {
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
        output += stripVTControlCharacters(chunk.toString())

        const [url] = new RegExp(`http://\\S+:${port}`).exec(output) ?? []
        if (url !== undefined) {
          resolve({ url, stop })
        }
      })

      void ended.then(() => reject(new Error(`${tool} ${args[0]} exited:\n${output}`)))
    })
  }

  remove(): void {
    rmSync(this.folder, { recursive: true, force: true })
  }
}
