// The example applications that ship in the package for `npx waypost init` to copy.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** The built file is one folder deeper than its source. */
const PATH = import.meta.url.endsWith('.ts') ? '../examples' : '../../examples'
export const EXAMPLES_FOLDER = fileURLToPath(new URL(PATH, import.meta.url))

export const EXAMPLES = readdirSync(EXAMPLES_FOLDER, { withFileTypes: true })
  .filter((entry) => entry.isDirectory() && !['shared', 'node_modules'].includes(entry.name))
  .map(({ name }) => name)

/** Shared files that every example needs, although its own files do not name them. */
const ALWAYS_COPIED = ['tsconfig.json', 'palette.css']

/**
 * Returns the text of each file of a standalone app: the example's own files, and beside them those
 * that it uses from examples/shared.
 */
export function filesOf(example: string): ReadonlyMap<string, string> {
  const read = (folder: string) =>
    readdirSync(join(EXAMPLES_FOLDER, folder)).map(
      (name) => [name, readFileSync(join(EXAMPLES_FOLDER, folder, name), 'utf8')] as const,
    )
  const own = read(example)
  const isUsed = (name: string) =>
    ALWAYS_COPIED.includes(name) || own.join().includes(`../shared/${name}`)
  const files = [...own, ...read('shared').filter(([name]) => isUsed(name))]
  const hasServer = own.some(([name]) => name === 'tsconfig.worker.json')
  const standalone = (text: string) => {
    const plain = text.replaceAll('../shared/', './').replace(/^.* biome-ignore .*\n/gm, '')
    // Unless the server has a tsconfig of its own, the main one must check any functions that the
    // developer adds later.
    return hasServer ? plain : plain.replace(', "functions.ts", "worker.ts"]', ']')
  }

  return new Map(files.map(([name, text]) => [name, standalone(text)]))
}
