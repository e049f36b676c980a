//! Whether all the data of a container is on one node, and which move would bring it there.

use protocol::injected_bug;

/// A volume or a directly mounted path, with the node that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaceOnNode {
    /// The name of the volume, or the path.
    pub name: String,
    pub node_id: String,
}

/// The places that tie a container to nodes. New volumes, sent files and paths of the system are not among them.
#[derive(Debug, Default)]
pub struct ContainerPlaces {
    /// A mounted path of the node to which the container is pinned.
    pub path: Option<PlaceOnNode>,
    /// The first volume is the one that should rather stay where it is.
    pub volumes: Vec<PlaceOnNode>,
}

/// Two places of one container that are on different nodes. Moving `stray` to the node of `anchor` unites them.
#[derive(Debug, PartialEq, Eq)]
pub struct ScatteredPlaces {
    pub anchor: PlaceOnNode,
    /// Always what `volume move` can take, which an arbitrary path of a node is not.
    pub stray: PlaceOnNode,
}

impl ContainerPlaces {
    /// Returns the first volume that is apart from the other places. `None` if one node has them all.
    pub fn find_scattered(&self) -> Option<ScatteredPlaces> {
        if injected_bug!(RunApartFromVolume) {
            return None;
        }

        let anchor = self.path.as_ref().or(self.volumes.first())?;
        let stray = self.volumes.iter().find(|volume| volume.node_id != anchor.node_id)?;

        Some(ScatteredPlaces { anchor: anchor.clone(), stray: stray.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(name: &str, node_id: &str) -> PlaceOnNode {
        PlaceOnNode { name: name.to_owned(), node_id: node_id.to_owned() }
    }

    #[test]
    fn places_on_one_node_need_no_move() {
        let places =
            ContainerPlaces { path: Some(place("/out", "a")), volumes: vec![place("data", "a")] };

        assert_eq!(places.find_scattered(), None);
    }

    #[test]
    fn volume_moves_to_the_mounted_path() {
        let volumes = vec![place("data", "b"), place("log", "a")];
        let places = ContainerPlaces { path: Some(place("/out", "a")), volumes };

        let expected = ScatteredPlaces { anchor: place("/out", "a"), stray: place("data", "b") };
        assert_eq!(places.find_scattered(), Some(expected));
    }

    #[test]
    fn without_a_path_the_first_volume_stays() {
        let places =
            ContainerPlaces { path: None, volumes: vec![place("data", "b"), place("log", "a")] };

        let expected = ScatteredPlaces { anchor: place("data", "b"), stray: place("log", "a") };
        assert_eq!(places.find_scattered(), Some(expected));
    }
}
