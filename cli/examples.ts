// The example applications that ship in the package for `npx waypost init` to copy.

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'

/** The built file is one folder deeper than its source. */
const PATH = import.meta.url.endsWith('.ts') ? '../examples' : '../../examples'
const EXAMPLES_FOLDER = fileURLToPath(new URL(PATH, import.meta.url))

export const EXAMPLES = readdirSync(EXAMPLES_FOLDER, { withFileTypes: true })
  .filter((entry) => entry.isDirectory() && !['shared', 'node_modules'].includes(entry.name))
  .map(({ name }) => name)

/** Shared files that every example needs, although its own files do not name them. */
const ALWAYS_COPIED = ['tsconfig.json', 'palette.css']
/** These serve only an example's installation in Waypost's repository. */
const NEVER_COPIED = ['.npmrc', 'node_modules', 'package-lock.json', 'tsconfig.json']
/** Becomes the app's tsconfig.json. Under that name, editors would apply it in the repository. */
const TSCONFIG_TEMPLATE = 'tsconfig.template.json'

/**
 * Returns the text of each file of a standalone app: the example's own files, and beside them those
 * that it uses from examples/shared.
 */
export function exampleFiles(example: string): ReadonlyMap<string, string> {
  const ownFiles = readFolder(example)

  const ownText = [...ownFiles.values()].join('\n')
  const sharedFiles = [...readFolder('shared')].filter(
    ([name]) => ALWAYS_COPIED.includes(name) || ownText.includes(`../shared/${name}`),
  )

  const hasServerConfig = ownFiles.has('tsconfig.worker.json')
  const toStandalone = (text: string) => {
    // The shared files end up beside the others, and the app does not use our linter.
    const plain = text
      .replaceAll('../../shared/', '../')
      .replaceAll('../shared/', './')
      .replace(TSCONFIG_TEMPLATE, 'tsconfig.json')
      .replace(/^.* biome-ignore .*\n/gm, '')

    // The shared tsconfig.json excludes the server's files. Unless the server has a tsconfig of its
    // own, we remove that exclusion, so that any functions that the developer adds are checked.
    return hasServerConfig ? plain : plain.replace(', "functions.ts", "worker.ts"]', ']')
  }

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

export function writeFiles(folder: string, files: ReadonlyMap<string, string>): void {
  for (const [name, text] of files) {
    mkdirSync(join(folder, posix.dirname(name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }
}
