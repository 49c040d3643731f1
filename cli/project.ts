// The application in whose folder a command runs.

import { existsSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { CommandError } from './command-error.ts'

const WRANGLER_CONFIGS = ['wrangler.json', 'wrangler.jsonc', 'wrangler.toml']
const PAGES = ['index.html', 'vite.config.ts', 'vite.config.js', 'vite.config.mjs', 'vite.config.mts']

const OWN_FOLDER = '.waypost'

/** The parts of Vite that the commands use. */
export interface Vite {
  createLogger(level: 'warn', options: object): { error(message: string, options?: object): void }
  createServer(options: object): Promise<{
    listen(): Promise<unknown>
    readonly resolvedUrls: { readonly local: readonly string[]; readonly network: readonly string[] } | null
    close(): Promise<void>
  }>
  /** With `null`, the configuration says which parts to build, as for `vite build`. */
  createBuilder(options: object, isLegacy: null): Promise<{ buildApp(): Promise<void> }>
  resolveConfig(options: object, command: string): Promise<{ readonly build: { readonly outDir: string } }>
}

/** Returns the tools with the versions that Waypost is tested with. */
function toolsToInstall(): readonly string[] {
  const path = fileURLToPath(new URL('../../package.json', import.meta.url))
  const { devDependencies } = JSON.parse(readFileSync(path, 'utf8')) as {
    readonly devDependencies: Readonly<Record<string, string>>
  }
  return ['node', 'vite', 'wrangler'].map((name) => `${name}@${devDependencies[name]}`)
}

export class Project {
  readonly folder: string

  constructor(folder: string) {
    this.folder = resolve(folder)
  }

  /** Where Waypost's own files are. `init` has git ignore them. */
  get ownFolder(): string {
    return join(this.folder, OWN_FOLDER)
  }

  /** True if the application has a Worker of its own, which then mounts the edge. */
  get hasWorker(): boolean {
    return this.#hasAny(WRANGLER_CONFIGS)
  }

  /** True if Vite can serve and build the application. */
  get hasPage(): boolean {
    return this.#hasAny(PAGES)
  }

  /** True if Vite runs the application's Worker too. */
  get hasWorkerPlugin(): boolean {
    const { dependencies, devDependencies } = this.#packageJson()
    return '@cloudflare/vite-plugin' in { ...dependencies, ...devDependencies }
  }

  get name(): string {
    return (this.#packageJson().name ?? 'waypost-app').replace(/^@.*\//, '')
  }

  async vite(): Promise<Vite> {
    return import(pathToFileURL(this.resolve('vite')).href)
  }

  async builtFolder(command: 'build' | 'serve'): Promise<string> {
    const { build } = await (await this.vite()).resolveConfig({ root: this.folder }, command)
    return resolve(this.folder, build.outDir)
  }

  resolve(name: string): string {
    const require = createRequire(join(this.folder, 'package.json'))
    try {
      return require.resolve(name)
    } catch {
      const [pkg = name] = name.split('/')
      throw new CommandError(
        'Waypost needs these tools in your application.',
        `Run \`npm install --save-dev ${toolsToInstall().join(' ')}\`. Missing is ${pkg}.`,
      )
    }
  }

  #hasAny(names: readonly string[]): boolean {
    return names.some((name) => existsSync(join(this.folder, name)))
  }

  #packageJson(): {
    readonly name?: string
    readonly dependencies?: object
    readonly devDependencies?: object
  } {
    const path = join(this.folder, 'package.json')
    return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : {}
  }
}
