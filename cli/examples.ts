// The example applications that ship in the package for `npx waypost init` to copy.

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { ensureDevVars } from './dev-vars.ts'
import { edgeConfig } from './local-edge/local-edge.ts'
import { WAYPOST_FOLDER } from './tools.ts'

const EXAMPLES_FOLDER = join(WAYPOST_FOLDER, 'examples')

export const EXAMPLES = readdirSync(EXAMPLES_FOLDER, { withFileTypes: true })
  .filter((entry) => entry.isDirectory() && !['shared', 'node_modules'].includes(entry.name))
  .map(({ name }) => name)

/** An example with an index.html gets these shared files, unless it has its own. */
const VITE_APP_FILES = [
  'palette.css',
  'tsconfig.json',
  'tsconfig.worker.json',
  'vite.config.ts',
  'worker.ts',
  'wrangler.jsonc',
]
/** These serve only an example's installation in Waypost's repository. */
const NEVER_COPIED = ['.npmrc', 'node_modules', 'package-lock.json', 'tsconfig.json']
/** Becomes the app's tsconfig.json. Under that name, editors would apply it in the repository. */
const TSCONFIG_TEMPLATE = 'tsconfig.template.json'

/** The secrets that an example's Worker needs besides those of every edge. */
const SECRETS: Readonly<Record<string, readonly string[]>> = {
  worker: ['JWT_SECRET'],
  workspace: ['TOKEN_SECRET', 'IDENTITY_SECRET', 'SESSION_SECRET'],
}

/**
 * Returns the text of each file of a standalone app: the example's own files, and beside them those
 * that it uses from examples/shared.
 */
export function exampleFiles(example: string, workerName = example): Map<string, string> {
  const ownFiles = readFolder(example)
  if (example === 'edge') {
    // If it ended in .jsonc, wrangler would prefer the wrangler.json of a parent folder.
    const config = { name: workerName, main: 'worker.ts', ...edgeConfig() }
    ownFiles.set('wrangler.json', `${JSON.stringify(config, null, 2)}\n`)
  }

  const ownText = [...ownFiles.values()].join('\n')
  const implied = ownFiles.has('index.html') ? VITE_APP_FILES : []
  const sharedFiles = [...readFolder('shared')].filter(
    ([name]) => implied.includes(name) || ownText.includes(`../shared/${name}`),
  )

  // The shared files end up beside the others, and the app does not use our linter.
  const toStandalone = (text: string) =>
    text
      .replaceAll('../../shared/', '../')
      .replaceAll('../shared/', './')
      .replace(TSCONFIG_TEMPLATE, 'tsconfig.json')
      .replace('"name": "my-app"', `"name": "${workerName}"`)
      .replace(/^.* biome-ignore .*\n/gm, '')

  return new Map([...sharedFiles, ...ownFiles].map(([name, text]) => [name, toStandalone(text)]))
}

/** Returns the files in a folder and below it, by their paths within that folder. */
function readFolder(name: string, subfolder = ''): Map<string, string> {
  const entries = readdirSync(join(EXAMPLES_FOLDER, name, subfolder), { withFileTypes: true })
  const files = entries
    .filter((entry) => !NEVER_COPIED.includes(entry.name))
    .flatMap((entry): [string, string][] => {
      const path = posix.join(subfolder, entry.name)
      const pathInApp = path === TSCONFIG_TEMPLATE ? 'tsconfig.json' : path

      return entry.isDirectory()
        ? [...readFolder(name, path)]
        : [[pathInApp, readFileSync(join(EXAMPLES_FOLDER, name, path), 'utf8')]]
    })

  return new Map(files)
}

/** Writes an example's files, and generates the local secrets of its Worker. */
export function writeExample(folder: string, example: string, files = exampleFiles(example)): void {
  for (const [name, text] of files) {
    mkdirSync(join(folder, posix.dirname(name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }

  if (files.has('worker.ts')) {
    ensureDevVars(folder, SECRETS[example])
  }
}

/** Returns the packages that an example imports, other than Waypost and Node's own modules. */
export function importedPackages(example: string): string[] {
  const code = [...exampleFiles(example).values()].join('\n')
  const imports = code.matchAll(/\b(?:from |import[ (])'((?:@[\w-]+\/)?[\w-]+)['/]/g)
  const names = new Set([...imports].map(([, name = '']) => name))

  return [...names].filter((name) => name !== 'waypost')
}
