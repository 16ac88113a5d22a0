//! Calls about [resources](kenger_types::resource). [`Watch::with_resources`](crate::Watch::with_resources) follows
//! their changes.

use kenger_types::api::{ResourceBatch, ResourceBatchResult, ResourceDelete, ResourcePut, path};
use kenger_types::resource::{Kind, KindName, Resource, ResourceKey, Spec};
use kenger_types::{Invalid, NamespaceName, Revision};

use super::call::{Call, Repeat};
use super::{Answer, Client, Consistency};
use crate::Error;

/// The parameters of [`Client::list_resources`]. By default it returns all that the token may read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResourceQuery {
    /// Only this kind.
    pub kind: Option<KindName>,
    /// Omits the resources of other namespaces.
    pub ns: Option<NamespaceName>,
    /// The consistency of the response.
    pub consistency: Consistency,
}

impl Client {
    /// Lists resources without parsing their specs, sorted by kind and name.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_resources(&self, query: &ResourceQuery) -> Result<Answer<Vec<Resource>>, Error> {
        let call = Call::get(path::RESOURCE_LIST)
            .query("kind", query.kind.as_ref())
            .query("ns", query.ns.as_ref())
            .consistency(query.consistency);
        self.call(&call).await
    }

    /// Returns a resource without parsing its spec; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn raw_resource<K: Kind>(&self, name: &str) -> Result<Option<Resource>, Error> {
        let call = Call::get(path::RESOURCE_LIST).query("kind", Some(K::NAME)).query("name", Some(name));
        Ok(self.call::<Vec<Resource>>(&call).await?.data.pop())
    }

    /// Returns a resource; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Error`]. A field of a later release is an error too, because writing the resource back would lose it.
    pub async fn resource<K: Kind>(&self, name: &str) -> Result<Option<Resource<K>>, Error> {
        self.raw_resource::<K>(name).await?.map(Resource::decode).transpose().map_err(invalid)
    }

    /// Lists the resources of a kind, sorted by name.
    ///
    /// # Errors
    /// As [`Client::resource`].
    pub async fn resources<K: Kind>(&self) -> Result<Vec<Resource<K>>, Error> {
        let call = Call::get(path::RESOURCE_LIST).query("kind", Some(K::NAME));
        let resources: Vec<Resource> = self.call(&call).await?.data;
        resources.into_iter().map(|resource| resource.decode().map_err(invalid)).collect()
    }

    /// Creates or replaces a resource and returns its `mod_revision`. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn put_resource<K: Kind>(
        &self,
        name: &str,
        value: &K,
        if_revision: Option<Revision>,
    ) -> Result<Revision, Error> {
        let key = ResourceKey::of::<K>(name).map_err(invalid)?;
        let mut batch = ResourceBatch::default();
        batch.put.push(ResourcePut::new(key, Spec::encode(value).map_err(invalid)?, if_revision));

        let result = self.write_resources(&batch).await?;
        Ok(result.resources.first().map_or(result.revision, |resource| resource.mod_revision))
    }

    /// Deletes a resource if it exists, and returns the revision afterwards. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_resource<K: Kind>(
        &self,
        name: &str,
        if_revision: Option<Revision>,
    ) -> Result<Revision, Error> {
        let mut batch = ResourceBatch::default();
        batch.delete.push(ResourceDelete::new(ResourceKey::of::<K>(name).map_err(invalid)?, if_revision));
        Ok(self.write_resources(&batch).await?.revision)
    }

    /// Puts and deletes resources atomically. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn write_resources(&self, batch: &ResourceBatch) -> Result<ResourceBatchResult, Error> {
        Ok(self.call(&Call::post(path::RESOURCE_BATCH, batch, Repeat::Never)?).await?.data)
    }
}

fn invalid(error: Invalid) -> Error {
    Error::Config(error.0)
}
