// Reads the table of contents in docs/README.md. The site's sidebar and llms.txt are both made from
// it.

import { posix } from 'node:path'

export const CONTENTS = 'docs/README.md'

export interface Entry {
  readonly title: string
  /** The page's path in the repository. */
  readonly path: string
  readonly summary: string
}

export interface Section {
  readonly title: string
  readonly entries: Entry[]
}

/** Returns each `## Section` with its entries, which have the form `- [Title](path): summary`. */
export function sectionsOf(contents: string): Section[] {
  const unwrapped = contents.replaceAll(/\n +/g, ' ')

  return unwrapped
    .split(/^## /m)
    .slice(1)
    .map((text) => ({
      title: text.slice(0, text.indexOf('\n')),
      entries: [...text.matchAll(/^- \[(.+?)\]\(([^)#]+)\)(?:: (.*))?$/gm)].map(
        ([, title = '', target = '', summary = '']) => ({
          title,
          path: posix.join('docs', target),
          summary,
        }),
      ),
    }))
}

/**
 * Adds a page that is not listed to the section with the most pages from its folder, or else to a
 * new section for that folder.
 */
export function append(sections: Section[], entry: Entry): void {
  const folder = posix.dirname(entry.path)
  const siblings = ({ entries }: Section) =>
    entries.filter(({ path }) => posix.dirname(path) === folder).length
  const [best] = sections.filter(siblings).sort((a, b) => siblings(b) - siblings(a))
  const title = posix.basename(folder).replace(/^./, (letter) => letter.toUpperCase())

  if (best) {
    best.entries.push(entry)
  } else {
    sections.push({ title, entries: [entry] })
  }
}
