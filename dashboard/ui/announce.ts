// Announces events to screen readers, through the live region in index.html.

const ANNOUNCED_FOR_MS = 5_000

export function announce(text: string): void {
  const line = document.createElement('p')
  line.textContent = text

  document.getElementById('announcer')?.append(line)
  setTimeout(() => line.remove(), ANNOUNCED_FOR_MS)
}
