// The file that Ada publishes.

/** The author's id makes the file unique, so Bob cannot get it from another visitor's Ada. */
export function drawPostcard(authorId: string): string {
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 220 70">
  <desc>A postcard from ${authorId}</desc>
  <path fill="#ffd9b8" d="M0 0h220v70H0z"/>
  <circle fill="#ff8f66" cx="152" cy="28" r="16"/>
  <path fill="#a48bf0" d="M0 48 28 26l24 16 34-32 44 38 22-12 20 10 24-22 24 18v28H0z"/>
  <path fill="#fff" d="m86 10 15 13-9-2-6 6-5-6-9 2z"/>
  <path fill="#5b3fd6" d="M0 60q44-22 100-3t120-5v18H0z"/>
</svg>`
}
