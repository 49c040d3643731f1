// The few facts about Markdown that the documentation tools need: where its links and headings are,
// and how to write a code block.

import { slugOf } from '../../docs/.vitepress/slug.ts'

export { slugOf }

const FENCE = /^ *(`{3,})[^`\n]*\n[\s\S]*?^ *\1$/gm
const LINK = /(!?)\[((?:!\[[^\]]*\]\([^)]*\)|[^[\]`]|`[^`]*`)*)\]\(([^)\s]+)\)/
/**
 * Code comes first among the alternatives, so that anything in it that looks like a link is
 * skipped.
 */
const CODE_OR_LINK = new RegExp(
  `${FENCE.source}|\`[^\`\n]*\`|${LINK.source}|\\b(src|href)="([^"]+)"`,
  'gm',
)

/**
 * Replaces the target of each relative link and image. If `targetOf` returns undefined, only the
 * link's text remains.
 */
export function mapLinks(
  markdown: string,
  targetOf: (target: string) => string | undefined,
): string {
  return markdown.replace(CODE_OR_LINK, (whole, _fence, bang, text, inline, attribute, quoted) => {
    const target: string | undefined = inline ?? quoted
    if (target === undefined) {
      return whole
    }

    const mapped = /^[a-z]+:/.test(target) ? target : targetOf(target)
    if (attribute) {
      return mapped === undefined ? '' : `${attribute}="${mapped}"`
    }

    const content = mapLinks(text, targetOf) // The text of a link may be an image.
    if (mapped !== undefined) {
      return `${bang}[${content}](${mapped})`
    }

    return /^[\w.-]*[./][\w./-]*$/.test(text) ? `\`${text}\`` : content
  })
}

export function headingsOf(markdown: string): readonly string[] {
  const headings = markdown.replace(FENCE, '').matchAll(/^#+ (.+)$/gm)
  return [...headings].map(([, text = '']) => text.replace(new RegExp(LINK, 'g'), '$2'))
}

/** Returns the anchors of a page. A repeated heading gets a numbered suffix. */
export function anchorsOf(markdown: string): ReadonlySet<string> {
  const anchors = new Set<string>()
  for (const slug of headingsOf(markdown).map(slugOf)) {
    let anchor = slug
    for (let count = 1; anchors.has(anchor); count++) {
      anchor = `${slug}-${count}`
    }

    anchors.add(anchor)
  }

  return anchors
}

export function codeBlock(language: string, code: string): string {
  const fence = code.includes('```') ? '````' : '```'
  return `${fence}${language}\n${code.trimEnd()}\n${fence}`
}
