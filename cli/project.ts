// Inspects the application in the folder where a command runs.

import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { basename, dirname, join, relative, resolve, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { CommandError } from './terminal.ts'
import { toolFolder } from './tools.ts'

const WRANGLER_CONFIGS = ['wrangler.json', 'wrangler.jsonc', 'wrangler.toml']
const FUNCTIONS_FILES = ['functions.ts', 'functions.js']
/** Any of these files means that Vite can serve the application. */
const VITE_FILES = [
  'index.html',
  'vite.config.ts',
  'vite.config.js',
  'vite.config.mjs',
  'vite.config.mts',
]

const WORK_ROOT = '.waypost'

/** Matches the key `main` in both JSON and TOML. */
const MAIN_KEY = /(?:^|[{,])\s*"?main"?\s*[=:]/m

/** The parts of Vite that the commands use. */
export interface Vite {
  createLogger(level: 'warn', options: object): { error(message: string, options?: object): void }
  createServer(options: object): Promise<{
    listen(): Promise<unknown>
    readonly resolvedUrls: {
      readonly local: readonly string[]
      readonly network: readonly string[]
    } | null
    close(): Promise<void>
  }>
  build(options: object): Promise<unknown>
  /**
   * Added in Vite 6. Passing `null` lets Vite's configuration decide what to build, as `vite build`
   * does.
   */
  createBuilder?(options: object, isLegacy: null): Promise<{ buildApp(): Promise<void> }>
  resolveConfig(
    options: object,
    command: string,
  ): Promise<{
    readonly root: string
    /** Empty if the application has switched it off. */
    readonly publicDir: string
    readonly server: { readonly fs: { readonly deny: readonly string[] } }
    readonly build: { readonly outDir: string }
  }>
}

export interface PackageJson {
  readonly name?: string
  readonly version?: string
  readonly type?: string
  readonly scripts?: Readonly<Record<string, string>>
  readonly dependencies?: Readonly<Record<string, string>>
  readonly devDependencies?: Readonly<Record<string, string>>
  readonly allowScripts?: Readonly<Record<string, boolean>>
}

/** Returns undefined if the folder has no package.json. */
export function readPackageJson(folder: string): PackageJson | undefined {
  const path = join(folder, 'package.json')
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined
}

interface BuiltSite {
  readonly folder: string
  /** True if we saw Vite write code for a server, in this folder or elsewhere. */
  readonly hasServerBundle: boolean
}

/** Matches the paths at which frameworks usually put a server's scripts beside their pages. */
const SERVER_SCRIPT = /^(?:_worker|server|entry-server|(?:_worker\.js|server)[\\/].+)\.[cm]?js$/

function findStaticSiteProblem({ folder, hasServerBundle }: BuiltSite): string | undefined {
  if (hasServerBundle) {
    return 'Vite has built code for a server'
  }

  if (!existsSync(join(folder, 'index.html'))) {
    return 'it has no index.html'
  }

  const paths = readdirSync(folder, { recursive: true, encoding: 'utf8' })
  const script = paths.find((path) => SERVER_SCRIPT.test(path))
  return script === undefined ? undefined : `${script} looks like code for a server`
}

export class Project {
  readonly folder: string

  constructor(folder: string) {
    this.folder = resolve(folder)
  }

  /**
   * Creates a folder for Waypost's own files, which git ignores. Each command has its own folder,
   * so that commands can run at the same time.
   */
  ensureWorkFolder(name: 'dev' | 'deploy' | 'serve' | 'state'): string {
    const path = join(this.folder, WORK_ROOT, name)
    mkdirSync(path, { recursive: true })
    writeFileSync(join(this.folder, WORK_ROOT, '.gitignore'), '*\n')

    return path
  }

  get wranglerConfigPath(): string | undefined {
    return this.#findFile(WRANGLER_CONFIGS)
  }

  /**
   * True if the application has a Worker of its own, which then mounts the edge. A wrangler
   * configuration without `main` only provides settings for the generated Worker.
   */
  get hasOwnWorker(): boolean {
    const config = this.wranglerConfigPath
    return config !== undefined && MAIN_KEY.test(readFileSync(config, 'utf8'))
  }

  /** The path of the file that defines the application's functions, if there is one. */
  get functionsPath(): string | undefined {
    return this.#findFile(FUNCTIONS_FILES)
  }

  /** True if Vite can serve and build the application. */
  get hasPage(): boolean {
    return this.#findFile(VITE_FILES) !== undefined
  }

  /** True if Vite runs the application's Worker too. */
  get hasWorkerPlugin(): boolean {
    const { dependencies, devDependencies } = readPackageJson(this.folder) ?? {}
    return '@cloudflare/vite-plugin' in { ...dependencies, ...devDependencies }
  }

  /**
   * The name of the Worker. There is no fixed default, because two applications with the same name
   * would overwrite each other.
   */
  get name(): string {
    const packageName = readPackageJson(this.folder)?.name ?? basename(this.folder)
    const unscoped = packageName.replace(/^@.*\//, '')

    const words = unscoped.toLowerCase().match(/[a-z\d]+/g)
    if (words !== null) {
      return words.join('-')
    }

    throw new CommandError(
      `Cannot derive a Worker name from "${unscoped}", because it has no ASCII letters or digits.`,
      'Put a `name` of letters and digits into package.json.',
    )
  }

  /** True if there is a built `site`, or functions. The edge then shares its Worker with them. */
  hasSiteOrFunctions(site: string | undefined): boolean {
    return site !== undefined || this.functionsPath !== undefined
  }

  async importVite(): Promise<Vite> {
    // Up to version 6, `require` resolves to a CommonJS build, which lacks most of the API.
    const folder = this.findToolPackage('vite')
    return import(pathToFileURL(join(folder, 'dist', 'node', 'index.js')).href)
  }

  /**
   * Resolves to the folder that the generated Worker publishes whole, or to undefined if there is
   * no page. Without a `prebuiltFolder`, Vite builds it. Throws unless it is a static site, because
   * bundlers put secrets into a server's code.
   */
  async buildStaticSite(prebuiltFolder: string | undefined): Promise<string | undefined> {
    const site =
      prebuiltFolder === undefined
        ? await this.buildSite()
        : { folder: this.requireSiteFolder(prebuiltFolder), hasServerBundle: false }
    if (site === undefined) {
      return undefined
    }

    const problem = findStaticSiteProblem(site)
    if (problem !== undefined) {
      throw new CommandError(
        `"${relative(this.folder, site.folder)}" is not a static site, because ${problem}.`,
        "All of its files would become public, and a server's code can contain secrets.\n" +
          'Name a folder that has an index.html and only public files. If your app needs its server,\n' +
          'run the edge in a folder of its own: node_modules/waypost/docs/guides/existing-app.md',
      )
    }

    return site.folder
  }

  /** Builds the application with Vite. Resolves to undefined if there is no page. */
  async buildSite(): Promise<BuiltSite | undefined> {
    if (!this.hasPage) {
      return undefined
    }

    let hasServerBundle = false
    const detectServer = {
      name: 'waypost:detect-server',
      // Vite 5 has no environments.
      writeBundle(this: { environment?: { config: { consumer: 'client' | 'server' } } }) {
        hasServerBundle ||= this.environment?.config.consumer === 'server'
      },
    }

    const { build, createBuilder } = await this.importVite()
    const options = { root: this.folder, logLevel: 'warn', plugins: [detectServer] }
    const building = createBuilder
      ? createBuilder(options, null).then((builder) => builder.buildApp())
      : build(options)

    await building.catch(({ message }: Error) => {
      throw new CommandError(`Vite could not build the site.\n${message}`)
    })

    return { folder: await this.builtFolder('build'), hasServerBundle }
  }

  /** Returns the folder into which Vite builds the site. */
  async builtFolder(command: 'build' | 'serve'): Promise<string> {
    const vite = await this.importVite()
    const { build } = await vite.resolveConfig({ root: this.folder }, command)
    return resolve(this.folder, build.outDir)
  }

  /** Returns the folder whose files Vite serves as they are, and copies into the built site. */
  async publicFolder(): Promise<string | undefined> {
    const vite = await this.importVite()
    const { publicDir } = await vite.resolveConfig({ root: this.folder }, 'build')
    return publicDir || undefined
  }

  /** Returns the path of a site that the developer has built. Throws if it cannot be published. */
  requireSiteFolder(name: string): string {
    const path = resolve(this.folder, name)
    const isFolder = statSync(path, { throwIfNoEntry: false })?.isDirectory()
    if (!isFolder || readdirSync(path).length === 0) {
      throw new CommandError(
        `"${name}" is not a folder, or is empty.`,
        'Build your site first. Or omit the folder, and Vite will build it.',
      )
    }

    // Publishing the project's root would expose its settings and the source of its functions.
    const containsProject = join(this.folder, sep).startsWith(join(path, sep))
    if (containsProject) {
      throw new CommandError(
        `"${name}" holds the whole project.`,
        'Name the folder of the built site, such as dist.',
      )
    }

    return path
  }

  /** True if the application has installed this package. */
  hasInstalled(tool: string): boolean {
    const folders = createRequire(join(this.folder, 'package.json')).resolve.paths(tool) ?? []
    return folders.some((folder) => existsSync(join(folder, tool, 'package.json')))
  }

  /**
   * Returns the path of a tool's module. The application's own version of the tool is used if it
   * has one. Otherwise, the first call downloads the tested version.
   */
  resolveTool(name: string): string {
    const [tool = name] = name.split('/')
    const folder = this.hasInstalled(tool) ? this.folder : toolFolder(tool)
    return createRequire(join(folder, 'package.json')).resolve(name)
  }

  /** Returns the folder of a tool's package, in the version that `resolveTool` chooses. */
  findToolPackage(tool: string): string {
    return dirname(this.resolveTool(`${tool}/package.json`))
  }

  #findFile(names: readonly string[]): string | undefined {
    return names.map((name) => join(this.folder, name)).find((path) => existsSync(path))
  }
}
