/** Round-trip times between nodes, estimated from their network coordinates. */

/**
 * All values are in seconds.
 * @typedef {object} Coordinate
 * @property {number[]} Vec
 * @property {number} Height
 * @property {number} Adjustment
 */

/**
 * The estimated round-trip time in seconds, as `agent rtt` computes it.
 * @param {Coordinate} a
 * @param {Coordinate} b
 */
export function roundTrip(a, b) {
  const distance = Math.hypot(...a.Vec.map((value, at) => value - (b.Vec[at] ?? 0))) + a.Height + b.Height;
  const adjusted = distance + a.Adjustment + b.Adjustment;
  return adjusted > 0 ? adjusted : distance;
}
