// Lists the code that is mutated, and the tests that must notice. Those tests run in one process, without workerd or a browser.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from '../../scripts/paths.ts'

export interface Area {
  /** Each entry is a path. If names of functions or methods follow it, only those are mutated. */
  readonly mutate: readonly string[]
  /** Glob patterns. Put the fastest and most sensitive tests first. */
  readonly tests: readonly string[]
}

const within = (folder: string, ...names: string[]) => names.map((name) => `${folder}/${name}`)

export const AREAS: Readonly<Record<string, Area>> = {
  handshake: {
    mutate: within(
      'protocol/core/session/handshake',
      'initiator.ts',
      'responder.ts',
      'key-schedule.ts',
      'session.ts',
      'channel-binding.ts',
      'path-joiner.ts',
    ),
    tests: [
      'test/core/session/handshake/golden.test.ts',
      'test/core/session/handshake/{erasure,handshake,attacks,path-joiner}.test.ts',
    ],
  },
}

/** Converts an entry of `Area.mutate` to Stryker's syntax. A function ends at the first closing brace with its own indentation. */
export function rangesOf(entry: string): string[] {
  const [path = '', ...names] = entry.split(' ')
  const source = readFileSync(join(root, path), 'utf8')
  const lineAt = (index: number) => source.slice(0, index).split('\n').length
  if (names.length === 0) return [path]
  return names.map((name) => {
    const found = new RegExp(`^( {0,2})(?:[a-z]+ )*${name}[(<].*\\n[^]*?^\\1}$`, 'm').exec(source)
    if (found === null) throw new Error(`${path} has no function ${name}`)
    return `${path}:${lineAt(found.index)}-${lineAt(found.index + found[0].length)}`
  })
}
