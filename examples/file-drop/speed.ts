// Measures the speed of a transfer, and formats sizes and speeds.

/** The current speed is the average over this long, so it falls to zero during an outage. */
const WINDOW_MS = 3000

/** Starts the clock. Both functions take the bytes so far, and return bytes per second. */
export function measureSpeed() {
  const start = { bytes: 0, at: performance.now() }
  const samples = [start]
  const speedSince = (sample: typeof start, bytes: number) =>
    (1000 * Math.max(0, bytes - sample.bytes)) / Math.max(1, performance.now() - sample.at)

  return {
    average: (bytes: number) => speedSince(start, bytes),
    current(bytes: number) {
      const now = performance.now()
      samples.push({ bytes, at: now })
      while (samples[1] && now - samples[1].at >= WINDOW_MS) {
        samples.shift()
      }

      return speedSince(samples[0] ?? start, bytes)
    },
  }
}

export function formatBytes(bytes: number): string {
  if (bytes >= 1e9) {
    return `${(bytes / 1e9).toFixed(1)} GB`
  }

  return bytes >= 1e6 ? `${(bytes / 1e6).toFixed(1)} MB` : `${Math.ceil(bytes / 1e3)} kB`
}
