// Wraps each style of comment: removes its markers, reflows the text, and puts the markers back.

import { type FormatExample, fits, reflow } from './reflow.ts'

export const indentOf = (line: string) => line.slice(0, line.length - line.trimStart().length)

export const withPrefix = (prefix: string, lines: readonly string[]) =>
  lines.map((line) => (prefix + line).trimEnd()).join('\n')

/** Wraps every run of lines that begin with the marker at the same indentation. */
export function wrapLineComments(text: string, marker: '//' | '#', width: number): string {
  const runs = new RegExp(`^([ \\t]*${marker}) .*(?:\\n\\1(?: .*)?$)*`, 'gm')

  return text.replace(runs, (run, start: string) => {
    const prefix = `${start} `
    const lines = run.split('\n').map((line) => line.slice(prefix.length))
    return withPrefix(prefix, reflow(lines, width - prefix.length))
  })
}

/** Wraps a block comment, including its indentation, with a star at the start of each line. */
export function wrapStarredComment(
  comment: string,
  width: number,
  formatExample?: FormatExample,
): string {
  if (fits(comment, width) || comment.includes('/* biome-ignore')) {
    return comment
  }

  const indent = indentOf(comment)
  const opening = comment.startsWith('/**', indent.length) ? '/**' : '/*'
  const prefix = `${indent} * `
  const margin = new RegExp(`\\n(?: *\\*(?: |$)| {0,${prefix.length}})`, 'gm')
  const body = comment.slice(indent.length + opening.length, -2).replace(margin, '\n')

  const lines = reflow(body.trim().split('\n'), width - prefix.length, formatExample)
  return `${indent}${opening}\n${withPrefix(prefix, lines)}\n${indent} */`
}

export function wrapCssComments(text: string, width: number): string {
  const comments = /^ *\/\*(?:(?!\*\/).)*\*\/$/gms
  return text.replace(comments, (comment) => wrapStarredComment(comment, width))
}

export function wrapProVerifComments(text: string, width: number): string {
  const comments = /^( *)\(\* ((?:(?!\*\)).)*) \*\)$/gms

  return text.replace(comments, (comment, indent: string, body: string) => {
    if (fits(comment, width)) {
      return comment
    }

    const prefix = `${indent}   `
    const lines = body.split(new RegExp(`\\n {0,${prefix.length}}`))
    const wrapped = reflow(lines, width - prefix.length - ' *)'.length)

    return `${indent}(* ${withPrefix(prefix, wrapped).trimStart()} *)`
  })
}
