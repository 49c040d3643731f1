// Highlights a program. The visitor types into an ordinary text area, so the keyboard, undo and
// screen readers work as usual. Its text is transparent, and a coloured copy lies behind it.

import { highlightHTML } from '@speed-highlight/core'

export function highlight(editor: Element): void {
  const [copy, input] = editor.children as unknown as [HTMLElement, HTMLTextAreaElement]

  // Without the added line break, an empty last line would have no height in the copy.
  async function update(): Promise<void> {
    copy.innerHTML = await highlightHTML(`${input.value}\n`, 'ts', { block: false })
  }

  input.addEventListener('input', update)
  void update()
}
