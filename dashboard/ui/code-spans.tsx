// Renders the only Markdown that the edge's texts use: code between backticks.

export function withCodeSpans(text: string) {
  return text.split('`').map((part, index) => {
    const isCode = index % 2 === 1
    return isCode ? <code key={part}>{part}</code> : part
  })
}
