// The palette for canvases, which can use neither CSS variables nor `light-dark()`.

/** Returns the colour that a CSS variable has in the current colour scheme. */
export function resolveColor(variable: string, opacity = 1): string {
  const probe = document.body.appendChild(document.createElement('span'))
  probe.style.color = `color-mix(in srgb, var(--${variable}) ${100 * opacity}%, transparent)`

  const { color } = getComputedStyle(probe)
  probe.remove()
  return color
}

/** Calls `listener` when the colour scheme changes. Returns a function that stops watching. */
export function watchColorScheme(listener: () => void): () => void {
  const query = matchMedia('(prefers-color-scheme: dark)')
  query.addEventListener('change', listener)
  return () => query.removeEventListener('change', listener)
}
