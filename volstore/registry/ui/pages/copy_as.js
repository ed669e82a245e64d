/** A volume as commands and files to copy. */

import { segment } from '../api.js'
import { connecting, curl } from '../parts/connecting.js'
import { section } from '../parts/pieces.js'
import { forHcl, forJson, snippet, volumeCommand } from '../parts/snippets.js'

/** @typedef {import('../answers.js').AttachedVolumeView} Volume */

/** @param {Volume} volume */
export const copyAs = (volume) =>
  section(
    'Copy as',
    connecting(),
    snippet('volstore', volumeCommand('status', volume)),
    snippet('curl', curl(`volume/csi/${segment(volume.ID)}?namespace=${segment(volume.Namespace)}`)),
    snippet('Terraform', terraform(volume)),
    snippet('JSON', forJson(volume)),
  )

/** As `nomad_csi_volume_registration` takes it. It doesn't contain secrets and mount flags. @param {Volume} volume */
function terraform(volume) {
  const name = volume.ID.replace(/[^A-Za-z0-9_-]/g, '_').replace(/^(?![A-Za-z_])/, '_')
  const lines = [
    ['volume_id', volume.ID],
    ['name', volume.Name],
    ['namespace', volume.Namespace],
    ['plugin_id', volume.PluginID],
    ['external_id', volume.ExternalID],
  ].map(([field, value]) => `  ${field.padEnd(11)} = ${forHcl(value)}`)
  const capabilities = (volume.RequestedCapabilities ?? []).map(
    (capability) =>
      `\n  capability {\n    access_mode     = ${forHcl(capability.AccessMode)}\n    attachment_mode = ${forHcl(capability.AttachmentMode)}\n  }`,
  )
  const maps = Object.entries({ parameters: volume.Parameters, context: volume.Context }).flatMap(([field, map]) => {
    const pairs = Object.entries(map).map(([key, value]) => `    ${forHcl(key)} = ${forHcl(value)}`)
    return pairs.length ? [`\n  ${field} = {`, ...pairs, '  }'] : []
  })
  const system = volume.MountOptions?.FSType
  if (system) lines.push(`\n  mount_options {\n    fs_type = ${forHcl(system)}\n  }`)
  return [`resource "nomad_csi_volume_registration" "${name}" {`, ...lines, ...capabilities, ...maps, '}'].join('\n')
}
