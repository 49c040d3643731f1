// Wraps the comments of JavaScript and TypeScript, which Biome leaves as they are. A parser finds
// them, so that text in strings, templates and JSX is never mistaken for a comment.

import { parseSync } from 'rolldown/utils'
import { formatSnippet } from './biome.ts'
import { indentOf, wrapLineComments, wrapStarredComment } from './comments.ts'
import { fits, isBreakable, isDirective } from './reflow.ts'

interface Comment {
  readonly type: 'Line' | 'Block'
  /** The text between the markers. */
  readonly value: string
  /** The indices of the comment's first and last line. */
  readonly first: number
  readonly last: number
  readonly column: number
  /** Whether the comment shares no line with code. */
  readonly standsAlone: boolean
}

const countNewlines = (text: string) => text.split('\n').length - 1

/** A cheap test that spares most files the parser. */
const mayHaveLongComment = (lines: readonly string[], width: number) =>
  lines.some((line) => line.length > width && /\/\/|\/\*|\*\/|^ *\*/.test(line))

function commentsOf(path: string, lines: readonly string[]): Comment[] {
  const text = `${lines.join('\n')}\n`

  return parseSync(path, text).comments.map(({ type, value, start, end }) => {
    const before = text.slice(text.lastIndexOf('\n', start) + 1, start)
    const first = countNewlines(text.slice(0, start))
    const last = first + countNewlines(value)
    const standsAlone = before.trim() === '' && text[end] === '\n'

    return { type, value, first, last, column: before.length, standsAlone }
  })
}

export function wrapScriptComments(path: string, text: string, width: number): string {
  const lines = text.split('\n')
  if (!mayHaveLongComment(lines, width)) {
    return text
  }

  // Editing from the bottom up keeps the line numbers of the remaining comments valid.
  for (const comment of joinRuns(commentsOf(path, lines)).reverse()) {
    const { type, first, last, standsAlone } = comment
    const source = lines.slice(first, last + 1).join('\n')
    if (!standsAlone || fits(source, width)) {
      continue
    }

    const wrapped =
      type === 'Line'
        ? wrapLineComments(source, '//', width)
        : wrapStarredComment(source, width, formatExample)
    lines.splice(first, last - first + 1, ...wrapped.split('\n'))
  }

  return liftTrailingComments(path, lines, width).join('\n')
}

/** Joins the line comments on consecutive lines into one comment. */
function joinRuns(comments: readonly Comment[]): Comment[] {
  const isWholeLine = ({ type, standsAlone }: Comment) => type === 'Line' && standsAlone
  const runs: Comment[] = []

  for (const comment of comments) {
    const run = runs.at(-1)
    if (run?.last === comment.first - 1 && isWholeLine(run) && isWholeLine(comment)) {
      runs[runs.length - 1] = { ...run, last: comment.last }
    } else {
      runs.push(comment)
    }
  }

  return runs
}

/** Moves each comment that does not fit behind its code to the line above. */
function liftTrailingComments(path: string, original: string[], width: number): string[] {
  let lines = original

  for (const { type, value, first, column, standsAlone } of commentsOf(path, lines).reverse()) {
    const line = lines[first] ?? ''
    if (type !== 'Line' || standsAlone || line.length <= width || isDirective(value.trim())) {
      continue
    }

    // A directive has to stay directly above the code that it applies to.
    let target = first
    while (isDirective(withoutMarker(lines[target - 1] ?? ''))) {
      target--
    }

    const marker = `${indentOf(line)}//`
    const lifted = wrapLineComments(`${marker} ${value.trim()}`, '//', width).split('\n')
    const followsComment = lines[target - 1]?.startsWith(marker)
    if (followsComment) {
      lifted.unshift(marker)
    }

    const edited = lines.with(first, line.slice(0, column).trimEnd())
    edited.splice(target, 0, ...lifted)

    // If the line begins inside a template or JSX, the comment would become part of that text.
    if (commentsOf(path, edited).some((comment) => comment.first === target)) {
      lines = edited
    }
  }

  return lines
}

const withoutMarker = (line: string) => line.replace(/^ *(?:\/\/|\/?\*+)? */, '')

/** Formats a code example if one of its lines is too long. */
export function formatExample(code: string, width: number): string {
  const name = 'example.tsx'
  const wrapped = wrapScriptComments(name, code, width)
  if (fits(wrapped, width)) {
    return wrapped
  }

  return wrapScriptComments(name, formatSnippet(wrapped, name, width) ?? wrapped, width)
}

/** Returns the numbers of the lines that are too long, and have a comment that could be broken. */
export function longCommentLines(path: string, text: string, width: number): number[] {
  const lines = text.split('\n')
  if (!mayHaveLongComment(lines, width)) {
    return []
  }

  return commentsOf(path, lines).flatMap(({ value, first }) =>
    value.split('\n').flatMap((part, offset) => {
      const isTooLong = !fits(lines[first + offset] ?? '', width)
      return isTooLong && isBreakable(withoutMarker(part)) ? [first + offset + 1] : []
    }),
  )
}
