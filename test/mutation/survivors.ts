// Names mutants by their source text, and reads the explanations of those that survive. README.md
// describes the format.

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

interface Position {
  readonly line: number
  readonly column: number
}

/** A mutant in Stryker's JSON report. Lines and columns start at 1. */
export interface Mutant {
  readonly status: string
  readonly replacement: string
  readonly location: { readonly start: Position; readonly end: Position }
}

const CODE_LENGTH_MAX = 100

function shortened(code: string): string {
  const line = code.replace(/\s+/g, ' ')
  return line.length > CODE_LENGTH_MAX ? `${line.slice(0, CODE_LENGTH_MAX)}…` : line
}

/** Returns the mutant's line with the change marked in it, such as `if (⟦a < b → true⟧) return`. */
export function describeMutant(
  source: string,
  { location: { start, end }, replacement }: Mutant,
): string {
  const lines = source.split('\n').slice(start.line - 1, end.line)
  const text = lines.join('\n')
  const endAt = text.length - lines.at(-1)!.length + end.column - 1
  const change = `${shortened(text.slice(start.column - 1, endAt))} → ${shortened(replacement)}`

  return `${text.slice(0, start.column - 1)}⟦${change}⟧${text.slice(endAt).replace(/ \/\/ .*/, '')}`.trim()
}

/** Counts the places in `source` to which a result of `describeMutant` could refer. */
export function countOccurrences(source: string, mutant: string): number {
  const [, before, code, after] = /^(.*)⟦(.*?) → .*⟧(.*)$/.exec(mutant) ?? []
  if (before === undefined || code === undefined || after === undefined) {
    throw new Error(`This mutant has no marked change: ${mutant}`)
  }

  // Only the changed code can span several lines, and its end is missing if it was too long.
  const codePattern = escaped(code).replaceAll(' ', '\\s+').replace(/…$/, '[^]*?')
  const pattern = `^ *${escaped(before)}${codePattern}${escaped(after)}(?: // .*)?$`

  return source.match(new RegExp(pattern, 'gm'))?.length ?? 0
}

const escaped = (text: string) => text.replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')

export interface Explained {
  readonly file: string
  readonly mutant: string
}

/**
 * Reads an area's file in `survivors/`, in which a heading names a source file, and a paragraph
 * explains the mutants that are indented below it.
 */
export function readExplained(area: string): Explained[] {
  const path = join(import.meta.dirname, 'survivors', `${area}.md`)
  if (!existsSync(path)) {
    return []
  }

  const sections = readFileSync(path, 'utf8').split(/^## /m).slice(1)
  return sections.flatMap((section) => {
    const [file = '', ...blocks] = section.trim().split(/\n{2,}/)
    return blocks.flatMap((block, at) => {
      if (!block.startsWith('    ')) {
        return []
      }

      if (blocks[at - 1]?.startsWith('    ') !== false) {
        throw new Error(`${path} does not explain ${block.trim()}`)
      }

      return block.split('\n').map((line) => ({ file, mutant: line.trim() }))
    })
  })
}
