//! Pure: reads the settings of the injection from the mesh's ConfigMap.

use isthmus_inject::Values;
use serde_json::Value;

use crate::json::text_at;

/// Returns the injection values in the ConfigMap, with its names in place of the placeholders.
///
/// # Errors
/// If control would reject them.
pub fn injection_values(config_map: &Value) -> Result<Values, String> {
    let data = |key: &str| text_at(config_map, &format!("/data/{key}"));
    let mut mesh = data("mesh.yaml").to_owned();
    for (name, key) in [("MESH", "mesh"), ("CLUSTER", "cluster"), ("IMAGE", "image")] {
        mesh = mesh.replace(&format!("${{ISTHMUS_{name}}}"), data(key));
    }
    Values::from_mesh_yaml(&mesh).map_err(|error| error.to_string())
}
