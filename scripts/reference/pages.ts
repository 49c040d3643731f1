// Collects everything that `npm run reference` writes.

import { CONTENTS } from '../docs/contents.ts'
import { formatMarkdown } from '../format-markdown.ts'
import { read } from '../repository/repository-files.ts'
import { apiPage, fileOf, introductionOf, pathOf } from './api-pages.ts'
import { ENTRY_POINTS } from './public-api.ts'
import { settingsPage } from './settings-page.ts'

/** Returns the text that each page should have, by its path in the repository. */
export function generatePages(): ReadonlyMap<string, string> {
  const pages = new Map([
    [CONTENTS, contentsWithNewPages()],
    ['docs/reference/settings.md', settingsPage()],
  ])

  for (const entryPoint of Object.keys(ENTRY_POINTS)) {
    pages.set(pathOf(entryPoint), apiPage(entryPoint))
  }

  return pages
}

/** Adds the pages that the table of contents lacks to the end of its section "Reference". */
function contentsWithNewPages(): string {
  const contents = read(CONTENTS)
  const linkTo = (entryPoint: string) => `(reference/${fileOf(entryPoint)})`
  const entries = Object.keys(ENTRY_POINTS)
    .filter((entryPoint) => !contents.includes(linkTo(entryPoint)))
    .map((entryPoint) => {
      const title = entryPoint.replace('waypost/experimental', 'experimental')
      const [summary] = introductionOf(entryPoint)
        .replaceAll('\n', ' ')
        .split(/(?<=\.) /)
      return `- [\`${title}\`]${linkTo(entryPoint)}: ${summary}\n`
    })

  return formatMarkdown(
    contents.replace(/^## Reference\n\n(?:.+\n)+/m, (section) => section + entries.join('')),
  )
}
