// `npx waypost init` creates a small, working application from one of the examples. It only adds:
// no existing file is replaced, and no field of package.json is changed.

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from 'node:path'
import { ignoreInGit } from './dev-vars.ts'
import { EXAMPLES, exampleFiles, importedPackages, writeExample } from './examples.ts'
import { CommandError, say } from './terminal.ts'
import { dependencyRange, testedVersion, WAYPOST_FOLDER } from './tools.ts'

interface PackageJson {
  readonly name?: string
  readonly type?: string
  readonly packageManager?: string
  readonly scripts?: Readonly<Record<string, string>>
  readonly dependencies?: Readonly<Record<string, string>>
  readonly devDependencies?: Readonly<Record<string, string>>
  readonly overrides?: Readonly<Record<string, unknown>>
  readonly allowScripts?: Readonly<Record<string, boolean>>
}

/** Everything that is to be written into one folder. */
interface App {
  readonly folder: string
  readonly example: string
  readonly files: Map<string, string>
  readonly startCommand: string
}

export const VITE_SCRIPTS = {
  dev: 'vite',
  build: 'vite build',
  preview: 'vite preview',
  deploy: 'vite build && wrangler deploy',
}

const LOCKFILES = {
  'pnpm-lock.yaml': 'pnpm',
  'yarn.lock': 'yarn',
  'bun.lock': 'bun',
  'package-lock.json': 'npm',
}

/** npm and pnpm run a package's install script only if the project allows it. */
const INSTALL_SCRIPTS = { esbuild: true, workerd: true }
const PNPM_SETTINGS = 'pnpm-workspace.yaml'

const CLOUDFLARE_PLUGIN = '@cloudflare/vite-plugin'

const IGNORED = ['node_modules', 'dist', '.waypost', '.wrangler', '.dev.vars']
const IGNORED_WITH_NEXTJS = ['node_modules', '.next', 'next-env.d.ts', '.env.local', 'app.sqlite']

const readme = (name: string, manager: string) => `# ${name}

This app is built with Waypost. Its peers meet at the *edge*, which is part of the Cloudflare Worker
in \`worker.ts\`.

\`\`\`sh
${manager} install
${manager} run dev      # Runs the app and its edge on this machine
${manager} run deploy   # Publishes both to your Cloudflare account
\`\`\`

Local secrets belong in \`.dev.vars\`. A deploy does not upload that file, so read
[the guide to deploying](node_modules/waypost/docs/guides/deploy.md) first.

## Documentation

The documentation of the installed version is in \`node_modules/waypost/docs\`. Start with
[its index](node_modules/waypost/docs/README.md) or
[the tutorial](node_modules/waypost/docs/tutorial.md).

**Coding assistants:** read that index and the guide for your task before you write code, because
Waypost's API differs from that of similar libraries. Every error has a \`hint\`, and
[the list of errors](node_modules/waypost/docs/reference/errors.md) explains each \`code\`.
`

/** Writes the example and installs what it needs. If any file is in the way, it writes nothing. */
export function init(path: string, example: string): void {
  if (!EXAMPLES.includes(example)) {
    throw new CommandError(
      `There is no example "${example}".`,
      `Choose one of ${EXAMPLES.join(', ')}.`,
    )
  }

  const folder = resolve(path)
  const manager = findPackageManager(folder)
  const app = planApp(folder, example, manager)
  const apps = example === 'nextjs' ? [app, planApp(join(folder, 'edge'), 'edge', manager)] : [app]

  for (const { folder, example, files } of apps) {
    mkdirSync(folder, { recursive: true })
    ignoreInGit(folder, example === 'nextjs' ? IGNORED_WITH_NEXTJS : IGNORED)
    writeExample(folder, example, files)
  }

  install(apps, manager)

  const changeFolder = folder === process.cwd() ? '' : `  cd ${relative('.', folder)}\n`
  say(`\nDone. Start it with:\n\n${changeFolder}  ${app.startCommand}`)
}

function planApp(folder: string, example: string, manager: string): App {
  const name = workerName(folder)
  const files = exampleFiles(example, name)
  const template: PackageJson = {
    scripts: VITE_SCRIPTS,
    ...JSON.parse(files.get('package.json') ?? '{}'),
  }
  const present = existsSync(folder) ? readdirSync(folder) : []

  files.set('README.md', files.get('README.md') ?? readme(name, manager))
  if (present.some((file) => /^readme(\.|$)/i.test(file))) {
    files.delete('README.md')
  }

  // A second configuration with another extension would hide the first one, or be ignored.
  const conflicts = new Set([
    ...[...files.keys()].filter(
      (file) => file !== 'package.json' && existsSync(join(folder, file)),
    ),
    ...present.filter((file) => /^(vite\.config|wrangler)\.\w+$/.test(file)),
  ])
  if (conflicts.size > 0) {
    throw new CommandError(
      `${folder} already has ${[...conflicts].join(', ')}.`,
      'Choose a new folder: `npx waypost init my-app`. To add Waypost to this app, see\n' +
        'node_modules/waypost/docs/guides/existing-app.md',
    )
  }

  // Even adding a `type` would change how Node loads the scripts that a project already has.
  const existing = readPackageJson(folder)
  const hasNoCode = present.every((file) =>
    /^\.git|^node_modules$|\.(json|lock|md|tgz|yaml)$/.test(file),
  )
  const type = existing?.type ?? (hasNoCode ? 'module' : undefined)
  if (type === 'commonjs' && example === 'nextjs') {
    throw new CommandError(
      'This example consists of ES modules, but package.json has "type": "commonjs".',
      'Choose a new folder: `npx waypost init my-app --example nextjs`.',
    )
  }

  const viteConfig = files.get('vite.config.ts')
  if (type !== 'module' && viteConfig !== undefined) {
    files.delete('vite.config.ts')
    files.set('vite.config.mts', viteConfig)
  }

  const packages = addDependencies(folder, example, template)
  const overrides = toolOverrides(packages.devDependencies)
  const npmSettings = {
    allowScripts: { ...INSTALL_SCRIPTS, ...existing?.allowScripts },
    ...(overrides && { overrides: { ...overrides, ...existing?.overrides } }),
  }

  const manifest = {
    name,
    ...(existing ?? { private: true }),
    type,
    scripts: { ...template.scripts, ...existing?.scripts },
    ...packages,
    ...(manager === 'npm' && npmSettings),
  }
  files.set('package.json', `${JSON.stringify(manifest, null, 2)}\n`)

  if (manager === 'pnpm' && needsPnpmSettings(folder)) {
    files.set(PNPM_SETTINGS, pnpmSettings(example, overrides))
  }

  const devScript = template.scripts?.dev
  const startCommand =
    manifest.scripts.dev === devScript ? `${manager} run dev` : `npx ${devScript}`
  return { folder, example, files, startCommand }
}

/** A new package needs its own settings, or pnpm would install the project around it instead. */
function needsPnpmSettings(folder: string): boolean {
  const governing = readPackageJson(folder) === undefined ? [folder] : withParents(folder)
  return !governing.some((each) => existsSync(join(each, PNPM_SETTINGS)))
}

/** For each package, the versions that replace those of its dependencies. */
type Overrides = Readonly<Record<string, Versions>>
type Versions = Readonly<Record<string, string | undefined>>

/**
 * Cloudflare's plugin pins an older wrangler and Miniflare than we test, so an app would install
 * both twice, with two copies of workerd. The override ends when the app updates the plugin.
 */
function toolOverrides(tools: Versions): Overrides | undefined {
  if ([CLOUDFLARE_PLUGIN, 'wrangler'].some((name) => tools[name] !== testedVersion(name))) {
    return undefined
  }

  const plugin = `${CLOUDFLARE_PLUGIN}@${tools[CLOUDFLARE_PLUGIN]}`
  return { [plugin]: { miniflare: testedVersion('miniflare'), wrangler: tools.wrangler } }
}

function pnpmSettings(example: string, overrides: Overrides = {}): string {
  const lines = ['allowBuilds:', ...Object.keys(INSTALL_SCRIPTS).map((name) => `  ${name}: true`)]
  if (example === 'edge') {
    lines.push(
      "# With symbolic links, wrangler would bundle the edge's lazy module into its main script.",
      'nodeLinker: hoisted',
    )
  }

  const replacements = Object.entries(overrides).flatMap(([parent, versions]) =>
    Object.entries(versions).map(([name, version]) => `  '${parent}>${name}': ${version}`),
  )
  if (replacements.length > 0) {
    lines.push('overrides:', ...replacements)
  }

  return `${lines.join('\n')}\n`
}

/**
 * Returns the folder's dependencies together with those that it lacks, in the versions that we test.
 * A library that Waypost also uses gets Waypost's range, so that both share one copy.
 */
function addDependencies(folder: string, example: string, template: PackageJson) {
  const files = exampleFiles(example)
  const imported = importedPackages(example)
  const usesReact = imported.includes('react')
  const tools = [
    ...(files.has('vite.config.ts')
      ? [CLOUDFLARE_PLUGIN, '@cloudflare/workers-types', 'vite']
      : []),
    ...(files.has('worker.ts') ? ['wrangler'] : ['@types/node']),
    ...(files.has('tsconfig.json') ? ['typescript'] : []),
    ...(usesReact ? ['@types/react', '@types/react-dom'] : []),
  ]
  const libraries = [
    ...imported.filter((name) => !tools.includes(name)),
    ...(usesReact ? ['react-dom'] : []),
    ...Object.keys(template.dependencies ?? {}),
    'waypost',
  ]

  const { dependencies, devDependencies } = readPackageJson(folder) ?? {}
  const installed = { ...dependencies, ...devDependencies }
  const findSpecifier = (name: string) =>
    name === 'waypost'
      ? ownSpecifier(folder)
      : (template.dependencies?.[name] ?? dependencyRange(name) ?? testedVersion(name))
  const pinMissing = (names: readonly string[]) => {
    const missing = names.filter((name) => !(name in installed)).sort()
    return Object.fromEntries(missing.map((name) => [name, findSpecifier(name)]))
  }

  return {
    dependencies: { ...dependencies, ...pinMissing(libraries) },
    devDependencies: { ...devDependencies, ...pinMissing(tools) },
  }
}

/**
 * Returns the source from which this package was installed. We never fall back on the registry,
 * where the name may belong to someone else.
 */
function ownSpecifier(folder: string): string {
  for (const project of withParents(WAYPOST_FOLDER)) {
    const { dependencies, devDependencies } = readPackageJson(project) ?? {}
    const specifier = dependencies?.waypost ?? devDependencies?.waypost
    if (specifier === undefined) {
      continue
    }

    // Yarn 1 and bun write a path without `file:`.
    const path = specifier.replace(/^(file|link):/, '')
    const isPath = path !== specifier || isAbsolute(path) || /^\.|^[^:]+\.tgz$/.test(path)
    return isPath
      ? `file:${relative(folder, resolve(project, path)).replaceAll(sep, '/')}`
      : specifier
  }

  throw new CommandError(
    'Cannot tell where this copy of Waypost was installed from, because no package.json lists it.',
    'Run `npm install path/to/waypost.tgz` in your project, and then `npx waypost init` there.',
  )
}

/** There is no fixed default, because two Workers with the same name would replace each other. */
function workerName(folder: string): string {
  const name = (readPackageJson(folder)?.name ?? basename(folder)).replace(/^@.*\//, '')
  if (name === 'edge') {
    return `${workerName(dirname(folder))}-edge`
  }

  const words = name.toLowerCase().match(/[a-z\d]+/g)
  if (words === null) {
    throw new CommandError(
      `Cannot derive a Worker name from "${name}", because it has no ASCII letters or digits.`,
      'Put a `name` of letters and digits into package.json.',
    )
  }

  return words.join('-')
}

/** Returns the package manager of the nearest project, or else the one that runs this command. */
function findPackageManager(folder: string): string {
  const clues = withParents(folder).flatMap((project) => [
    readPackageJson(project)?.packageManager,
    Object.entries(LOCKFILES).find(([file]) => existsSync(join(project, file)))?.[1],
  ])
  const clue = clues.find(Boolean) ?? process.env.npm_config_user_agent

  return Object.values(LOCKFILES).find((manager) => clue?.startsWith(manager)) ?? 'npm'
}

function install(apps: readonly App[], manager: string): void {
  say(`Installing with ${manager}. This downloads several hundred megabytes …`)

  // In CI, pnpm would otherwise refuse to add the new packages to its lockfile.
  const flags = { npm: '--no-audit --no-fund --loglevel=error', pnpm: '--no-frozen-lockfile' }
  const command = `${manager} install ${flags[manager as keyof typeof flags] ?? ''}`
  const folders = apps.map(({ folder }) => folder)

  for (const cwd of folders) {
    const { status } = spawnSync(command, { cwd, stdio: 'inherit', shell: true })
    if (status !== 0) {
      throw new CommandError(
        `\`${manager} install\` failed.`,
        `Fix the problem shown above, then run it in ${folders.join(' and ')}.`,
      )
    }
  }
}

function readPackageJson(folder: string): PackageJson | undefined {
  const path = join(folder, 'package.json')
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined
}

function withParents(folder: string): string[] {
  const parent = dirname(folder)
  return parent === folder ? [folder] : [folder, ...withParents(parent)]
}
