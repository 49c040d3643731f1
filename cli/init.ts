// `npx waypost init` creates a small, working application from one of the examples.

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, relative, resolve, sep } from 'node:path'
import { ensureDevVars, ignoreInGit } from './dev-vars.ts'
import { EXAMPLES, exampleFiles, writeFiles } from './examples.ts'
import { BUILT_EDGE } from './local-edge/local-edge.ts'
import { type PackageJson, type Project, readPackageJson } from './project.ts'
import { CommandError, say } from './terminal.ts'
import {
  INSTALL_SCRIPTS,
  isNodeRecent,
  npmInstall,
  testedVersion,
  WAYPOST_FOLDER,
} from './tools.ts'

/**
 * These tools are pinned to the versions that Waypost is tested with, because npm would choose
 * older ones when it runs on an old Node.
 */
const TOOLS = ['miniflare', 'node', 'typescript', 'vite', 'wrangler']

/** The secrets that an example's server needs for itself. */
const EXAMPLE_SECRETS: Readonly<Record<string, readonly string[]>> = {
  functions: ['JWT_SECRET'],
  workspace: ['SESSION_SECRET'],
}

/**
 * Returns the secrets that an example needs, including those of `waypost/server` if it uses that.
 */
export function exampleSecrets(example: string): string[] {
  const sources = [...exampleFiles(example).values()]
  const hasBackend = sources.some((text) => text.includes("'waypost/server'"))
  const backendSecrets = hasBackend ? ['TOKEN_SECRET', 'IDENTITY_SECRET'] : []

  return [...backendSecrets, ...(EXAMPLE_SECRETS[example] ?? [])]
}

const IGNORED = ['node_modules', 'dist', '.waypost', '.wrangler', '.dev.vars']
const IGNORED_WITH_NEXTJS = ['.next', 'next-env.d.ts', '.env.local', 'app.sqlite']

const README = `
This app is built with Waypost. Its peers meet at the *edge*, a Cloudflare Worker that runs and is
deployed together with the app.

\`\`\`sh
npm install
npx waypost dev      # Runs the app and its edge on this machine
npx waypost deploy   # Publishes both to your Cloudflare account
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

/**
 * Writes the files of the example, then installs what they need. Throws if any of the example's
 * files already exists in the folder.
 */
export function init(project: Project, example: string): void {
  if (!EXAMPLES.includes(example)) {
    throw new CommandError(
      `There is no example "${example}".`,
      `Choose one of ${EXAMPLES.join(', ')}.`,
    )
  }

  const { folder } = project
  mkdirSync(folder, { recursive: true })

  const files = exampleFiles(example)
  const existing = [...files.keys()].filter((name) => existsSync(join(folder, name)))
  if (existing.length > 0) {
    throw new CommandError(
      `${existing.join(', ')} would be replaced.`,
      'Choose a new folder: `npx waypost init my-app`.',
    )
  }

  writeFiles(folder, files)
  writeReadme(project)

  const packages = packagesImportedBy([...files.values()].join('\n'))
  writePackageJson(project, packages, toolsFor(files, packages))

  if (!project.hasOwnWorker) {
    writeWorkerConfig(project, files.get('worker.ts'))
  }

  // The Next.js example starts its edge itself, and generates its secrets when it does.
  const isNextjs = packages.includes('next')
  const secrets = isNextjs ? [] : exampleSecrets(example)
  if (secrets.length > 0) {
    ensureDevVars(folder, secrets)
  }

  ignoreInGit(folder, isNextjs ? [...IGNORED, ...IGNORED_WITH_NEXTJS] : IGNORED)
  install(folder, isNextjs ? 'npm run dev' : 'npx waypost dev')
}

/** A README that the folder already has is kept, however its name is spelt. */
export function writeReadme({ name, folder }: Pick<Project, 'name' | 'folder'>): void {
  const hasReadme = readdirSync(folder).some((file) => /^readme(\.|$)/i.test(file))
  if (!hasReadme) {
    writeFileSync(join(folder, 'README.md'), `# ${name}\n${README}`)
  }
}

/** Returns the development dependencies of an example with these files and imported packages. */
function toolsFor(files: ReadonlyMap<string, string>, packages: readonly string[]): string[] {
  const tools = [...TOOLS]
  if (packages.includes('react')) {
    tools.push('@types/react', '@types/react-dom')
  }

  if (packages.includes('next')) {
    tools.push('@types/node')
  }

  if (files.has('tsconfig.worker.json')) {
    tools.push('@cloudflare/workers-types')
  }

  return tools
}

function install(folder: string, startCommand: string): void {
  say('Installing Vite, wrangler and Node. This downloads several hundred megabytes …')
  npmInstall(folder, `Fix the problem shown above, then run \`npm install\` in ${folder}.`)

  if (!isNodeRecent()) {
    say(
      `\nnpm may warn (EBADENGINE) that Node ${process.versions.node} is too old for these tools. They run on the app's own copy of Node instead.`,
    )
  }

  const path = relative(process.cwd(), folder)
  const changeFolder = path === '' ? '' : `  cd ${path}\n`
  say(`\nDone. Start the app with:\n\n${changeFolder}  ${startCommand}`)
}

/**
 * Generates wrangler.json if the example has a Worker, whose source is `workerSource`. The example
 * does not include that file, because its bindings depend on the edge's features. Each class that
 * the Worker defines is bound as a Durable Object.
 */
export function writeWorkerConfig(
  { name, folder }: Pick<Project, 'name' | 'folder'>,
  workerSource?: string,
): void {
  if (workerSource === undefined) {
    return
  }

  const assets = {
    directory: 'dist',
    binding: 'ASSETS',
    run_worker_first: ['/edge', '/edge/*', '/api/*', '/parties/*'],
  }

  const edge = JSON.parse(readFileSync(join(BUILT_EDGE, 'wrangler.json'), 'utf8'))
  for (const [, className = ''] of workerSource.matchAll(/^export class (\w+)/gm)) {
    edge.durable_objects.bindings.push({ name: className, class_name: className })
    edge.exports[className] = { type: 'durable-object', storage: 'sqlite' }
  }

  const config = { name, main: 'worker.ts', ...edge, assets }
  writeFileSync(join(folder, 'wrangler.json'), `${JSON.stringify(config, null, 2)}\n`)
}

/** Returns the packages that the code imports, other than Waypost and Node's own modules. */
function packagesImportedBy(code: string): string[] {
  const imports = code.matchAll(/ from '((?:@[\w-]+\/)?[\w-]+)['/]/g)
  const names = [...imports].map(([, name = '']) => name).filter((name) => name !== 'waypost')

  // Next.js imports react-dom on the app's behalf, and its version must be that of React.
  return names.includes('next') ? [...names, 'react-dom'] : names
}

/**
 * Creates package.json, or adds what is missing to the one that exists. The examples are ES
 * modules, so `type` is the one field that is overwritten.
 */
function writePackageJson(
  { folder, name }: Project,
  packages: readonly string[],
  tools: readonly string[],
): void {
  const found = readPackageJson(folder)
  const existing: PackageJson & { private?: true } = found ?? { private: true }
  if (found !== undefined && found.type !== 'module') {
    say('The example consists of ES modules, so package.json now has "type": "module".')
  }

  // Packages that the application already has keep their versions.
  const installed = { ...existing.dependencies, ...existing.devDependencies }
  const isMissing = (name: string) => !(name in installed)
  const missingVersions = (names: readonly string[]) =>
    Object.fromEntries(names.filter(isMissing).map((name) => [name, testedVersion(name)]))

  const merged = {
    name,
    ...existing,
    type: 'module',
    scripts: { dev: 'waypost dev', deploy: 'waypost deploy', ...existing.scripts },
    dependencies: {
      waypost: findWaypostTarball(folder) ?? `^${readPackageJson(WAYPOST_FOLDER)?.version}`,
      ...missingVersions(packages),
      ...existing.dependencies,
    },
    devDependencies: { ...missingVersions(tools), ...existing.devDependencies },
    allowScripts: { ...INSTALL_SCRIPTS, ...existing.allowScripts },
  }

  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(merged, null, 2)}\n`)
}

/**
 * Returns the tarball that this package was installed from. Returns undefined if the package came
 * from a registry.
 */
function findWaypostTarball(folder: string): string | undefined {
  const installedIn = join(WAYPOST_FOLDER, '..', '..')
  const { dependencies, devDependencies } = readPackageJson(installedIn) ?? {}
  const specifier = dependencies?.waypost ?? devDependencies?.waypost
  if (!specifier?.startsWith('file:')) {
    return undefined
  }

  const tarball = resolve(installedIn, specifier.slice('file:'.length))
  return `file:${relative(folder, tarball).replaceAll(sep, '/')}`
}
