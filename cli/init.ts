// `npx waypost init` creates a small, working application from one of the examples.

import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { delimiter, join, relative, resolve } from 'node:path'
import { CommandError } from './command-error.ts'
import { ensureDevVars } from './dev-vars.ts'
import { EXAMPLES, EXAMPLES_FOLDER } from './examples.ts'
import { BUILT_EDGE } from './local-edge.ts'
import { OWN_PACKAGE, type PackageJson, type Project, readPackageJson, testedVersion } from './project.ts'

/** These tools are pinned to the versions that Waypost is tested with, because npm would choose older ones when it runs on an old Node. */
const TOOLS = ['miniflare', 'node', 'vite', 'wrangler']

/** npm runs a package's install scripts only if the application allows it, and these packages do not work without their scripts. */
const INSTALL_SCRIPTS = { node: true, workerd: true, esbuild: true }

const IGNORED = ['node_modules/', 'dist/', '.waypost/', '.wrangler/', '.dev.vars']

/** Writes the files of the example, then installs what they need. Throws if any of the example's files already exists in the folder. */
export function init(project: Project, example: string): void {
  if (!EXAMPLES.includes(example))
    throw new CommandError(`There is no example "${example}".`, `Choose one of ${EXAMPLES.join(', ')}.`)
  const { folder } = project
  mkdirSync(folder, { recursive: true })
  const source = join(EXAMPLES_FOLDER, example)
  const taken = readdirSync(source).filter((name) => existsSync(join(folder, name)))
  if (taken.length > 0)
    throw new CommandError(
      `${taken.join(' and ')} would be replaced.`,
      'Choose a new folder: `npx waypost init my-app`.',
    )
  cpSync(source, folder, { recursive: true })
  writePackageJson(project, packagesImportedBy(source))
  if (existsSync(join(source, 'worker.js')) && !project.hasWorker) writeWorkerConfig(project)
  if (['protected-room', 'live-audience'].includes(example)) ensureDevVars(folder, ['TOKEN_SECRET'])
  if (example === 'functions') ensureDevVars(folder, ['JWT_SECRET'])
  if (!existsSync(join(folder, '.gitignore')))
    writeFileSync(join(folder, '.gitignore'), `${IGNORED.join('\n')}\n`)
  process.stdout.write('Installing the tools …\n')
  install(folder)
  const enter = relative(process.cwd(), folder)
  process.stdout.write(`\nDone. Start the app with:\n\n${enter && `  cd ${enter}\n`}  npx waypost dev\n`)
}

/** Generates wrangler.json. The example does not include that file, because its bindings depend on the edge's features. */
function writeWorkerConfig({ name, folder }: Project): void {
  const assets = { directory: 'dist', run_worker_first: ['/edge', '/edge/*', '/api/*'] }
  const edge = JSON.parse(readFileSync(join(BUILT_EDGE, 'wrangler.json'), 'utf8'))
  const config = { name, main: 'worker.js', assets, ...edge }
  writeFileSync(join(folder, 'wrangler.json'), `${JSON.stringify(config, null, 2)}\n`)
}

/** Returns the packages that an example imports, other than Waypost. */
function packagesImportedBy(example: string): string[] {
  const code = readdirSync(example).map((name) => readFileSync(join(example, name), 'utf8'))
  const imports = code.join('\n').matchAll(/ from '((?:@[\w-]+\/)?[\w-]+)/g)
  return [...imports].map(([, name = '']) => name).filter((name) => name !== 'waypost')
}

function writePackageJson({ folder, name }: Project, packages: readonly string[]): void {
  const own: PackageJson & { private?: true } = readPackageJson(folder) ?? { private: true }
  const versionsOf = (names: readonly string[]) =>
    Object.fromEntries(names.map((name) => [name, testedVersion(name)]))
  const merged = {
    name,
    ...own,
    type: 'module',
    scripts: { dev: 'waypost dev', deploy: 'waypost deploy', ...own.scripts },
    dependencies: {
      waypost: ownSource(folder) ?? `^${readPackageJson(OWN_PACKAGE)?.version}`,
      ...versionsOf(packages),
      ...own.dependencies,
    },
    devDependencies: { ...versionsOf(TOOLS), ...own.devDependencies },
    allowScripts: { ...INSTALL_SCRIPTS, ...own.allowScripts },
  }
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(merged, null, 2)}\n`)
}

/** Returns the tarball that this package was installed from. Returns undefined if the package came from a registry. */
function ownSource(folder: string): string | undefined {
  const installedIn = join(OWN_PACKAGE, '..', '..')
  const { dependencies, devDependencies } = readPackageJson(installedIn) ?? {}
  const [, file] = /^file:(.+)$/.exec(dependencies?.waypost ?? devDependencies?.waypost ?? '') ?? []
  return file && `file:${relative(folder, resolve(installedIn, file))}`
}

function install(folder: string): void {
  // Remove the folders that npx added to PATH, because this installation may replace the `node` binary in them.
  const path = (process.env.PATH ?? '')
    .split(delimiter)
    .filter((entry) => !entry.endsWith(join('node_modules', '.bin')))
  const { status } = spawnSync('npm', ['install', '--no-audit', '--no-fund', '--loglevel=error'], {
    cwd: folder,
    stdio: ['ignore', 'ignore', 'inherit'],
    env: { ...process.env, PATH: path.join(delimiter) },
    shell: process.platform === 'win32',
  })
  if (status !== 0)
    throw new CommandError(
      '`npm install` failed.',
      `Fix the problem shown above, then run \`npm install\` in ${folder}.`,
    )
}
